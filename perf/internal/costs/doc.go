// Package costs counts what ordinary work costs through each front end: a mount, NFSv3, NFSv4 and
// S3. It runs the real programs with their default settings, and needs root.
//
//	b, err := costs.Start(ctx, "bin/cfs", dir)
//	defer b.Close()
//	got, err := b.Round(ctx, []costs.Case{{Front: "nfs3", Work: "list", ACL: true}}, progress)
//
// A tap (tap.go) stands in front of each server. It holds certificates of the benchmark's own
// cluster, so it sees the frames inside TLS, and reports the front end's requests to a meter.
//
// The meter (meter.go) counts them, and delays their replies in waves. It releases a wave once
// every request has its reply and the front end has nothing left to do. That is how a link with a
// very long delay behaves, so the number of waves is the number of serial round trips. A slow
// machine makes the waves longer, and adds none.
//
// works.go lists the work. A driver (mount.go, nfs3.go, nfs4.go, s3.go) makes the calls that the
// usual client of a protocol makes for it.
package costs
