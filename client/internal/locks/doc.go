// Package locks is the client's side of fcntl(2) and flock(2) locks. The cluster grants them; a
// [Table] remembers what each owner holds, and waits for conflicting locks.
//
//	t := locks.New(ctx, cfg, nil)
//	err := t.Set(ctx, ino, lock, true)
//	defer t.Release(ctx, ino, lock.Kind, lock.Owner)
//
// A request for a lock that no other client wants also takes a lease (see cfs.LockKeep). The table
// then grants the file's locks by itself, until the leader recalls the lease or an owner must wait.
//
// Shared locks of a whole file can be pooled, so that the cluster has one for any number of owners
// (pool.go).
//
// An owner is a process or an open file description, as the front end defines it. Every request
// first commits the file's dirty data, so that the next holder sees it. A canceled request leaves
// no lock behind. Locks end with their session, or when another client takes them during an
// absence ([Table.Break]). The owner's next request then fails once.
//
// lockOwner.serial is held across commands, a member's before its pool's. Table.mu comes after
// them, and is a leaf.
package locks
