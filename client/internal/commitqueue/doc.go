// Package commitqueue orders a client's commits, and batches them into commands.
//
//	q := commitqueue.New(cfg)
//	go q.Run(ctx)
//	q.Push(create, apply)           // The call returns; the create is committed later.
//	b := q.Close(ino, file, size, commitqueue.Safe)
//	q.Push(rename, apply)           // It waits for b.
//	q.Commit(data, []*Barrier{b}, 1) // One command can now carry all three.
//
// # Terms
//
// A change is a namespace operation that the client has applied in memory. A commit writes the
// data and attributes of one exclusively leased inode, or returns that lease. A [Barrier] stands
// for the data that a file had when it was closed, until the client has committed that data.
//
// A direct command is one that its caller waits for, because it may be refused or may need another
// client's lease. The caller sends it alone, after [Queue.Admit].
//
// # Dependencies
//
//   - A change depends on all earlier changes and barriers. So does a direct command that changes
//     names. Other direct commands, and queries, depend on the changes to their own inodes.
//   - A commit depends on the changes to its inode that precede the inode's oldest barrier, or on
//     all of them if it has none. The return of a lease always depends on all of them.
//   - Nothing depends on a direct command. No change is queued for its inodes while it is in
//     flight, and none at all behind a barrier that may wait for another client.
//
// An entry is sent after its dependencies, or after them in the same command. So the queue never
// waits for another client's exclusive or range lease, and neither does the return of a lease.
//
// If a barrier's data is lost, the later changes of its writers fail. Another user's change fails
// only if it uses a name or an inode of a failed one. See also [Queue.FailAfter] and [Queue.Fence].
//
// If full devices block a barrier, syncs and changes of names get cfs.NoSpace. If full metadata
// disks do, only new changes fail, and syncs wait. In both cases, removals go ahead of it after
// [OvertakeAfter].
//
// # Deadlines
//
// An entry is sent when a caller waits for it or for a dependent, when enough entries have
// gathered to fill a command or a stripe, or at its deadline. Concurrent syncs wait briefly for
// each other, so that they share a command.
package commitqueue
