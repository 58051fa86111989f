// Package merge plans how a site applies the changes of its peer. It does no I/O and reads no
// clock.
//
// A [Planner] starts from a view of the local state, and merges changes in memory:
//
//	p := merge.New(replica, options)
//	if !p.Replay(entry) { // the fast path
//		need, err := p.Reconcile(view, ino) // the slow path; ask the peer for need, and repeat
//	}
//	steps := p.Steps()
//
// Each register takes the value with the higher version. If the links then no longer form a tree,
// or a write would be lost, Replay gives up. Reconcile first adds every inode involved to the
// merge, from one consistent view of the peer, and repairs only what is still wrong after that.
//
// A repair is a write that the peer receives too. It keeps the time of the write that it overrides
// and raises the repair count. Both sites therefore make the same repair, and any later change by a
// user wins over it.
//
// Two directories of one name merge: the survivor takes the entries and attributes of the other.
// Snapshots and schedules are a site's settings, and so are quotas and grants unless the sites
// share those. They belong to an inode, and the peer cannot see them. A site therefore claims such
// a directory in each repair of its link, and both sites let a claimed directory survive.
package merge
