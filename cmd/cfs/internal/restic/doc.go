// Package restic runs the backup program restic, and interprets its JSON output and exit status.
//
//	repo, err := restic.Open(ctx, restic.Config{Program: "restic", Location: "s3:host/bucket"})
//	...
//	summary, err := repo.Backup(ctx, restic.Source{Dir: dir, Names: []string{"files"}})
//
// A repository is restic's encrypted store, and a snapshot is one backup in it. restic reads the
// password and the credentials from the environment.
package restic
