// Package treecopy copies a file or a tree out of a snapshot by reference, for "cfs admin snapshot
// restore". "cfs backup restore" uses it on a live directory.
//
//	job := treecopy.Job{Root: snapshot.Root, Dir: "/a", Sub: "docs"}
//	result, err := treecopy.Run(ctx, client.Config{Servers: servers}, job)
//
// A copy keeps owners, modes, times, extended attributes, ACLs, holes and the hard links within the
// tree. It acts as root and never follows a symbolic link.
//
// A copy never changes a scratch volume that its source lacks, except if that is its destination.
//
// The planner compares the two trees and collects a plan of bounded size. The writer applies each
// plan with commands of many operations. It first stages a group of new inodes, regular files
// without a name and others under a temporary one. It then fills them and publishes each under its
// name. A name appears only with its data and its permissions, so an interrupted job can be run
// again. An error that concerns one name, such as an exceeded quota, leaves that name as it is, and
// the job goes on.
//
// A Repairer restores lost files from data outside the cluster, for "cfs backup restore --lost".
package treecopy
