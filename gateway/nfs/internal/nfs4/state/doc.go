// Package state is the table of an NFSv4.1 server's clients, sessions, opens, locks and layouts. It
// does no I/O, starts no goroutines, and reads the time from an injected clock.
//
// A Client owns Sessions, whose slots make each request take effect once. It also owns state, which
// stateids name: opens, the locks of a lock owner on a file, and the layouts of a file. A client
// loses all of that if it sends no request for a lease period.
//
// The cluster decides lock conflicts, so the table only tracks locks. The server brackets each
// change with BeginLock and EndLock, and releases in the cluster the locks that TakeDeadLocks
// returns. It calls Expire periodically, and stores Records whenever RecordsVersion changes.
//
// All methods are safe for concurrent use. One mutex guards the table, and none of them blocks.
package state
