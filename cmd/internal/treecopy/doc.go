// Package treecopy copies a file or a tree out of a snapshot by reference, for "cfs admin snapshot
// restore".
//
//	result, err := treecopy.Run(ctx, c, treecopy.Job{From: "/a/.snapshots/monday", To: "/a"})
//
// A copy keeps owners, modes, times, extended attributes, ACLs, holes and the hard links within the
// tree. It acts as root and never follows a symbolic link. A regular file gets its name only when
// it is complete, so an interrupted job can be run again.
package treecopy
