// Package filebackup copies a directory of a cluster to a restic repository, and back.
//
//	job := filebackup.Job{Admin: a, Client: cfg, Repository: repo, ...}
//	created, err := job.Create(ctx, "/projects", restic.Retention{Daily: 7})
//	restored, err := job.Restore(ctx, "latest", "/projects", filebackup.RestoreOptions{})
//
// A backup is a restic snapshot with two entries: "files" is the directory, and "settings.json"
// lists its volumes, quotas and schedules. restic works in a temporary directory of that layout,
// where this process mounts the cluster. In this package, a snapshot is one of the cluster.
//
// A series is the backups of one directory of one cluster identity. Tags name the series, and
// retention applies within it.
package filebackup
