package perf

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf/internal/gatewaybench"
)

// NFSConfig configures BenchNFS.
type NFSConfig struct {
	Cfs     string // path of the cfs binary
	Ganesha string // path of ganesha.nfsd; empty leaves NFS-Ganesha out
	Dir     string // a directory on the disk to measure

	FileBytes units.Bytes
	Depth     int      // NFS calls in flight
	Runtime   Duration // of each small workload
	Rounds    int
	Seed      uint64

	Progress Progress
}

// BenchNFS measures the NFS gateway with a user-space NFSv3 client, beside NFS-Ganesha and the SDK.
// Each round has a new cluster, and each workload a new server, so reads are cold. Rows have the
// labels op and engine.
func BenchNFS(ctx context.Context, cfg NFSConfig) (*Report, error) {
	b, err := gatewaybench.NFS(gatewaybench.Options{
		Cfs: cfg.Cfs, Dir: cfg.Dir, LargeBytes: cfg.FileBytes, Depth: cfg.Depth, Runtime: time.Duration(cfg.Runtime), Seed: cfg.Seed,
	}, cfg.Ganesha)
	if err != nil {
		return nil, err
	}
	return benchGateway(ctx, b, cfg.Rounds, cfg.Progress, func(rep *Report) {
		for _, op := range []string{ShapeWrite, ShapeRead} {
			gateway, _ := rep.find(Labels{"op": op, "engine": gatewaybench.Gateway})
			base, _ := rep.find(Labels{"op": op, "engine": gatewaybench.SDK})
			ratio, _ := gateway.ratio(base, BytesPerSecond)
			rep.note("%s: the gateway has %.2f times the rate of the SDK", op, ratio)
		}
	})
}

// S3Config configures BenchS3.
type S3Config struct {
	Cfs       string // path of the cfs binary; cfs-s3 must be in the same directory
	Versitygw string // path of versitygw; empty leaves it out
	Dir       string // a directory on the disk to measure

	ObjectBytes units.Bytes // of a large object
	Depth       int         // requests in flight, and the number of large objects
	Keys        int         // in the large directory; 0 leaves the listings out
	Parts       int         // of the multipart upload
	Runtime     Duration    // of each small workload
	Rounds      int
	Seed        uint64

	Progress Progress
}

// BenchS3 measures the S3 gateway beside versitygw's POSIX backend on a mount. Each round has a new
// cluster, and each workload a new server, so reads are cold. Rows have the labels op and engine.
func BenchS3(ctx context.Context, cfg S3Config) (*Report, error) {
	b, err := gatewaybench.S3(gatewaybench.Options{
		Cfs: cfg.Cfs, Dir: cfg.Dir, LargeBytes: cfg.ObjectBytes, Depth: cfg.Depth, Runtime: time.Duration(cfg.Runtime), Seed: cfg.Seed,
	}, cfg.Versitygw, cfg.Keys, cfg.Parts)
	if err != nil {
		return nil, err
	}
	return benchGateway(ctx, b, cfg.Rounds, cfg.Progress, func(rep *Report) {
		if large, ok := rep.find(Labels{"op": gatewaybench.ListLarge}); ok {
			small, _ := rep.find(Labels{"op": gatewaybench.ListSmall})
			ratio, _ := large.ratio(small, P50)
			rep.note("a page from a directory of %d keys takes %.2f times as long as one from %d keys", cfg.Keys, ratio, gatewaybench.PageKeys)
		}
	})
}

// SMBConfig configures BenchSMB.
type SMBConfig struct {
	Cfs    string // path of the cfs binary
	Module string // path of claudefs.so
	Dir    string // a directory on the disk to measure

	FileBytes units.Bytes
	Depth     int      // reads or writes in flight
	Files     int      // in the large directory
	Runtime   Duration // bounds each series of creates
	Rounds    int
	Seed      uint64

	Progress Progress
}

// BenchSMB measures a Samba share of a mount with and without vfs_claudefs. Each round has a new
// cluster, and each workload a new mount and a new smbd, so caches start cold. Rows have the labels
// op and engine.
func BenchSMB(ctx context.Context, cfg SMBConfig) (*Report, error) {
	b, err := gatewaybench.SMB(gatewaybench.Options{
		Cfs: cfg.Cfs, Dir: cfg.Dir, LargeBytes: cfg.FileBytes, Depth: cfg.Depth, Runtime: time.Duration(cfg.Runtime), Seed: cfg.Seed,
	}, cfg.Module, cfg.Files)
	if err != nil {
		return nil, err
	}
	return benchGateway(ctx, b, cfg.Rounds, cfg.Progress, func(rep *Report) {
		for _, row := range rep.Rows {
			if ratio, ok := row.Ratios[P50]; ok {
				rep.note("%s: the median create takes %.2f times as long as in %s", row.Labels, ratio, row.RatioTo)
			}
		}
	})
}

// benchGateway runs the rounds of b, and returns a report with one row for each job.
func benchGateway(ctx context.Context, b *gatewaybench.Bench, rounds int, progress Progress, addNotes func(*Report)) (*Report, error) {
	err := checkRounds(rounds)
	if err == nil && b.Mounts {
		err = CanMount()
	}
	if err == nil {
		err = b.Open()
	}
	if err != nil {
		return nil, err
	}
	rep := newReport(b.Name, b.Description)
	rows := map[*gatewaybench.Job]*Row{}
	var turns []turn
	for _, job := range b.Jobs {
		rows[job] = rep.row(Labels{"op": job.Op, "engine": job.Engine}, rows[job.Base])
		rows[job].compare = []Metric{BytesPerSecond, IOPS, P50}
		turns = append(turns, turn{rows[job], func(ctx context.Context) (Values, error) {
			sample, err := b.Run(ctx, job)
			return gatewayValues(sample), err
		}})
	}
	if err := errors.Join(interleave(ctx, rounds, turns, progress), b.Close()); err != nil {
		return nil, err
	}
	addNotes(rep.finish())
	return rep, nil
}

// gatewayValues returns the metrics that can be derived from s.
func gatewayValues(s gatewaybench.Sample) Values {
	v, seconds := Values{}, s.Elapsed.Seconds()
	switch {
	case s.Bytes > 0:
		v[BytesPerSecond], v[ServerCorePerGB] = s.Bytes/seconds, s.ServerCPU.Seconds()/s.Bytes*1e9
	case s.Ops > 0:
		v[IOPS], v[ServerCPU] = s.Ops/seconds, micros(s.ServerCPU)/s.Ops
	case seconds > 0:
		v[Seconds] = seconds
	}
	if s.ServerBytes > 0 {
		v[ServerMemory] = s.ServerBytes
	} else {
		delete(v, ServerCorePerGB)
		delete(v, ServerCPU)
	}
	if median, ok := Median(s.LatenciesUS); ok {
		v[P50] = median
	}
	if s.Growth != nil {
		v[LiveBytes] = *s.Growth
	}
	return v
}
