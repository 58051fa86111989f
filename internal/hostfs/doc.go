// Package hostfs is the local file system as a server sees it: the data directory, identities and
// backups. Its functions behave like those of package os.
//
// A test can mount a simulated file system on a top-level directory. All code that is given a path
// below that directory then uses it, and needs no other configuration:
//
//	defer hostfs.Mount("/machine-1", simulated)()
//	n, err := node.Start(ctx, node.Config{DataDir: "/machine-1/data", ...})
//
// Like the paths that it resolves, the mount table is global to the process. It is empty in every
// command.
package hostfs
