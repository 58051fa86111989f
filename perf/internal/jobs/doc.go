// Package jobs holds the workloads of training, HPC and build farms, for several mounts of any file
// system. A job is a sequence of steps in one directory, and reads back all data that it writes.
// The caller measures the steps:
//
//	t := jobs.Trial{Dirs: []string{"/mnt/a/empty", "/mnt/b/empty"}, Ops: job.Ops}
//	for _, step := range job.Steps {
//		time.Sleep(step.Settle)
//		err := step.Run(ctx, t)
//		...
//	}
//
// An operation is one file, record or line. A rank is one process of a parallel program; here it
// is a goroutine. No file stays open between steps, so the caller may remount. The jobs on a shared
// file or directory spread their ranks over all mounts, and the others use the first two.
package jobs
