// Package coherence decides what a client may cache and buffer of one inode.
//
// A [Machine] is pure: the caller passes in the time, holds the lock and does the I/O. Each event
// is a method that returns the [Action] to take, and [Machine.Rights] is the only source of rights:
//
//	m := coherence.New(ino)
//	m.Grant(coherence.Lease{Session: id}, now)
//	if m.Rights(&conditions).Has(coherence.BufferWrites) {
//		// The write may return before its commit.
//	}
//	action := m.Recall()
//
// docs/dev/client.md has the table of states and rights.
package coherence
