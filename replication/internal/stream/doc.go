// Package stream carries the changes of one site to the other.
//
// Each site's Raft leader runs a [Source], which serves its outbox, its inodes and their data, and
// an [Applier], which pulls from the other site's Source:
//
//	source := stream.NewSource(cfg)
//	go source.Run(ctx) // and let the transport call source.Serve
//	err := stream.NewApplier(cfg).Run(ctx)
//
// The applier replays the peer's entries while they apply cleanly (the fast path). Otherwise it
// asks for the present state of the inodes involved and merges that (the slow path). A sync sends
// every inode that changed after some log index through the slow path. Package merge plans both
// paths.
//
// The fast path keeps the order of the peer's log by one rule: each command takes the site from one
// state that the peer had to a later one. Data is copied in parallel and in any order, but it stays
// hidden until that command. The entries from a write to the one that supersedes it form a run,
// whose net effect must fit one command; condense stages large content for that. A run that does
// not fit is divided, and the data that is current at the cut is copied after all.
//
// Plans name the peer's extents. A transfer replaces them by local ones, and fetches only the bytes
// whose origin the site lacks. The queue has that done ahead, and the spool commits what has
// arrived. A sync, the slow path beyond its horizon, and an inode that is set aside break the
// order. Until the stream has caught up, catchUp then keeps a snapshot; relief gives it up if the
// site is full.
//
// Neither side keeps anything that it cannot lose. The applier's position is a row of its site's
// state, and changes in the same command as the inodes.
package stream
