// Package fsm is the metadata state machine. It applies Raft log entries to an ordered key-value
// store, and answers queries from it. It uses no clock, randomness, goroutine or network, so every
// replica and every replay computes the same state, byte for byte.
//
//	reply, err := machine.Apply(kv, index, stampNS, cmd)
//	answer, err := fsm.Read(kv, query)
//
// A command is atomic. A refusal, such as a name that exists, is a reply. An error means that the
// state or the store is broken, and the replica must halt rather than diverge.
//
// # Structure
//
// Each line uses only the lines below it.
//
//	merger           applies the changes of the other site
//	tx               namespace, volume and snapshot operations; machine.go has the handler table
//	registerWriter   versions and tombstones
//	outboxWriter     changes for the other site
//	imageWriter      before-images for snapshots
//	stripeTable      reference counts, parking for backups, the delete feed
//	journalWriter    the change journal
//	lockTable        advisory locks
//	absenceTable     sessions that are cut off, and what others change meanwhile
//	querier, view    queries and lookups, which cannot write
//	internal/check   the consistency check
//	internal/config  members, nodes, devices, groups, settings, credentials
//	internal/txn     the overlay that makes a command atomic
//	internal/schema  tables, keys and records
//
// # Invariants
//
// Builds with the invariants tag assert these on every command. [Check] verifies a whole state.
//
//  1. Every row decodes, and its table exists at the current feature level.
//  2. ID counters, clocks, and a session's floor and low-water mark never decrease, except that
//     cfs.OpResetTime sets the state's time back.
//  3. No count or usage is negative, and a directory has at least two links.
//  4. A stripe has live bytes exactly while it has references. A parked stripe has none.
//  5. No inode's generation is above the log index.
//  6. Only tx writes the tables that snapshots preserve.
//  7. A merge is not sent back, unless its step publishes a value that this site has chosen.
//  8. After a merge, the hybrid clock and the inode counter are ahead of the merged values.
//  9. A merged link has its directory entry and forms no cycle. A removed one has a tombstone.
//
// # Stripes
//
// A session's floor is the lowest stripe ID that it may still commit, and is infinite once the
// session has ended. A stripe that is unreferenced and below the floor moves to the delete feed,
// which devices follow. If a backup may name it, it is parked until that backup is dropped.
//
// # Absences
//
// While any session is absent, an inode that it may know records who last changed each of its
// aspects (absence.go). When the session replays, each buffered operation is compared with those
// records, and with the entries that it expects (late.go).
//
// # Journal
//
// While a consumer is registered, each change to the namespace is recorded with its command. A new
// operation needs a case in journalWriter.change, unless it only changes extended attributes or
// deletes inodes.
//
// # Permissions
//
// With Cred.Enforce, commands and queries are checked in the order and with the errors of Linux
// (perm.go). Without it, a kernel has checked them. The caller checks whatever spans operations:
// the path to a directory, a file's open mode, and execution. POSIX ACLs are extended attributes in
// the kernel's format, kept consistent with the mode; one that equals a mode is not stored.
//
// # Deletion
//
// Every command does a bounded amount of work (budget.go). The remaining rows of deleted files and
// ended sessions are queued for OpReap. Truncating a file with many extents sets a cut: the rows at
// and above it are dead, and later writes there go to a second map. OpReap deletes the dead rows
// and moves the new ones to the first map. Reads return the same data throughout.
//
// # Volumes and snapshots
//
// storeInode keeps each volume's usage current (volumes.go). tx.set saves the old value of a row
// that a snapshot needs (images.go), and a Reader that overlays those images answers every query
// about a snapshot with the ordinary code (snapshotread.go). A saved extent references its stripe.
//
// # Replication
//
// At a paired site, putInode and the link functions collect the registers that an operation changes
// (publish.go), and each command appends them to the outbox (outbox.go). OpMerge sets registers to
// the values of the other site (merge.go). It checks versions and keeps the tree valid, and leaves
// every decision about conflicts to its caller.
package fsm
