// Package fsm is the namespace as a pure state machine: it takes one log entry
// after the other and changes an ordered key-value store. It knows no clock, no
// randomness, no goroutine and no network, so every replica and every replay
// computes the same state, byte for byte.
//
//   - Machine.Apply carries out a command; Read answers a query. Both see the
//     state through the small KV and Reader interfaces.
//   - A command is atomic: its writes gather in an overlay (tx.go) and reach the
//     KV only when every operation has succeeded.
//   - A refusal (a name that exists, an epoch that has passed) is a Reply; it is
//     state like any other. An error means that the state or the KV is broken:
//     the replica must halt, since answering would let replicas diverge.
//
// # Invariants
//
// A stripe has a row in S exactly while extents reference it or its id is at or
// above its session's floor and was committed once. It enters the feed when both
// end. An id below its session's floor is never committed; a session that is
// gone has an infinite floor. U counts the rows of S by group. Check recounts all
// that rows say of each other.
//
// # Journal
//
// While a consumer is registered each change of the namespace is a row under C, written
// with the command that made it. What an operation has changed is seen from the rows of
// inodes and attributes that it wrote (journal.go), not said by its carrier; an operation
// that writes none is not told. So carriers know nothing of the journal, and a new one needs
// a line in tx.change alone, if it is to be told as itself. Without a consumer a command
// costs one look at a mark.
//
// # Permissions
//
// With Cred.Enforce a command or a query goes as far as POSIX lets its user (perm.go), in the
// order, and with the errno, of Linux; user 0 may do all. Without it a kernel has
// checked. What is not a question of one operation is the caller's: the path that leads to a directory, what
// a file was opened for, whether it may be executed. POSIX ACLs (acl.go) are extended attributes
// in the form of the kernel, kept in step with the mode; one that a mode can say is the mode alone.
//
// # Deletion
//
// Every command is bounded, whatever it deletes (reap.go). Rows that nobody can see any more
// are put in a queue (Q, q), and OpReap deletes them: extents and attributes of inodes that are gone, the extents of
// a file that was emptied, and what a session leaves, which takes its inodes without a name with it.
// A file of many extents that is made shorter is cut: rows of its map at and above the cut are dead, and
// later writes there go to a second map. OpReap deletes the dead rows, moves those of the second map into
// the first, and so raises the cut until it is gone. What the file reads is the same all along.
//
// # Volumes and snapshots
//
// storeInode keeps each volume's usage current (volumes.go). tx.set saves the old value of a row
// that a snapshot needs (images.go), and a Reader that overlays those images answers every query
// about a snapshot with the ordinary code (snapshotread.go). A saved extent references its stripe.
// A freed stripe stays in S for as long as a backup may name it (backups.go).
//
// # Replication
//
// At a paired site, putInode and the link functions collect the registers that an operation changes
// (publish.go), and each command appends them to the outbox (outbox.go). OpMerge sets registers to
// the values of the other site (merge.go). It checks versions and keeps the tree valid, and leaves
// every decision about conflicts to its caller.
//
// # Plans
//
// Package internal/placement plans the changes of the layout, and plans.go exports its functions.
// The machine checks each plan: a slot only ever changes to a device that is filled from the one
// that has its shards, changes back, or completes.
package fsm
