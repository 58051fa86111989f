// Package events keeps a server's bounded history of failures, elections and commands.
//
//	h := events.NewHistory(nodeID)
//	logger := slog.New(events.NewLogTap(next, h)) // errors become events
//	h.Add(wire.EventElection, "node %d became the leader", nodeID)
//	other.Merge(h.Since(0, 0).Events)
//
// The history is not in the Raft log, because it must be written and read without a quorum. Each
// server records what it observes, and the voters copy the others' events. An event is identified
// by its server and that server's clock. It holds no secret and no file name.
//
// The package does no I/O. Its types are safe for concurrent use.
package events
