// Package gatewaybench runs the benchmarks of the NFS, S3 and SMB gateways on a local cluster.
//
// An engine is a server under test, such as a gateway or another project's server on a mount. A job
// is one workload on one engine, and a round runs every job once, in order:
//
//	b, err := gatewaybench.NFS(options, "")
//	err = b.Open()
//	defer b.Close()
//	for _, job := range b.Jobs {
//		sample, err := b.Run(ctx, job)
//	}
//
// Each round gets a new cluster and each job a new server, so caches start cold. A job may use the
// files that earlier jobs of its round have left.
//
// [Bench] and jobRun are the driver. The adapters [NFS], [S3] and [SMB] list the jobs, connect to
// the engines and make the requests.
package gatewaybench
