// Package filebackup copies a directory of a cluster to a restic repository, and back.
//
//	job := filebackup.Job{Admin: a, Client: cfg, Restic: resticConfig, ...}
//	created, err := job.Create(ctx, "/projects", filebackup.CreateOptions{})
//	restored, err := job.Restore(ctx, "latest", "/projects", filebackup.RestoreOptions{})
//
// A backup is a restic snapshot with two entries: "files" is the directory, and "settings.json"
// lists its volumes, quotas and schedules. restic works in a temporary directory of that layout,
// where this process mounts the cluster. In this package, a snapshot is one of the cluster.
//
// Create first walks the snapshot and takes an inventory. A file is excluded if a pattern matches
// it, and skipped if it exceeds a limit; a third entry, "omitted.json", lists the patterns, the
// skipped files and the scratch volumes. restic saves the backup with the tag "incomplete". Create
// replaces that tag only if restic's totals equal the inventory's, so a run that dies leaves no
// complete backup.
//
// Restore lets restic write only where nothing can be lost: into an empty destination, or into a
// staging directory that package treecopy then copies by reference.
//
// RestoreLost matches the cluster's lost files with the listing of a backup, by inode number or
// else by path. It replaces only the lost extents of an unchanged file.
//
// A series is the backups of one directory of one cluster identity. Tags name the series, and
// retention applies within it.
package filebackup
