// Package lease is the leader's table of read leases, open files and recalls: who
// may answer what from memory, and who has to be told before it changes. It is pure:
// the time is passed in, it starts no goroutine, its caller holds the lock (only a [Renewal] has its own),
// and all it says to a waiter is a token in the waiter's own channel.
//
// # What is in it
//
// A session holds leases of keys: the attributes of an inode (with its extents), what is
// behind a name, all names of a directory; and with any name, that it may know names of that directory. They live in the leader's memory alone. All of
// a session's leases lapse together, LeaseTime after the arrival of its last heartbeat
// that was confirmed. The session has a lease epoch, unique across leaders. A new epoch
// voids the session's leases. The leader starts one if they expire during a recall, or if the
// session sends heartbeats but does not answer recalls. In the second case the old leases count
// until they expire, or until the session shows that it has dropped them by using the new epoch.
//
// A change begins with its keys: from then until its end nobody gets a lease of them, and
// the leases of other sessions are recalled. It has leave when all are given back or have
// lapsed: at most LeaseTime and a quarter of it later, since a heartbeat that finds a recall
// open for longer than that quarter does not renew. If that heartbeat has used the Renewal, it is the
// last one that does.
//
// What is open is a key too, but never lapses: it goes when the session says so (opens.go) or ends.
// Where the session is silent, or has not come to this leader yet, a change goes on with a hold in
// its name instead. When that change has ended the session is asked again, under another number
// and told of the hold (Held), until it has answered: before it says that it does not have the inode open
// it releases the hold.
//
// A query registers before it reads, and says that its answer is leased only if the
// registration stands when it has read (Standing, Tell). A hold knows since which change of its
// session it stands, so that an answer which was read before one is never leased after it.
//
// A change may take the exclusive lease of a directory besides (Take). It does so last of all, when it waits for nobody's
// surrender any more; whoever changes the directory then waits for its end, and looks again who owns it.
//
// The cost of a request does not grow with the number of sessions that use its keys, apart from the
// recalls that it causes. Requests that wait for the same many recalls do so as a group (group.go),
// and the table remembers which sessions know that an inode is shared (openers.go).
//
// The lease of a file's content can outlast that of its attributes (content.go). Exclusive leases
// of existing files are acquired in batches (files.go).
//
// Range leases on the bytes of a shared file are in [Ranges].
//
// # Limits
//
// A record is a lease, or the note that a session has opened a file. If a session or the table nears
// its limit, the table sheds the oldest records: it recalls them without a waiter (limits.go,
// shed.go). At the limit it refuses new leases, but still records opens. A session that does not
// answer while the table needs its memory gets a new epoch.
//
// # Steps
//
// A step is one hold of the caller's lock. Work that grows with a session's records, or with the
// holders of many keys, stops when the step has spent Config.StepWork, and [Table.Sweep] continues
// it (steps.go, detach.go). The holders of a single key are always handled in one step.
//
//	mu.Lock()
//	t.BeginStep()
//	t.EndSession(id)
//	more := t.NeedsSweep() // If so, call BeginStep, Sweep and Tick in a later hold.
//	mu.Unlock()
//
// # Order
//
// These are all the waits, each for what stands to its right:
//
//	a command -> earlier commands of the same names -> recalls -> an owner's surrender
//	a query   -> exclusive recalls, or commands that take the inode that it opens
//
// Commands that touch a name go in the order of arrival where one of them must look at
// what is behind it; a command enters the queues of all its names at once, so later ones
// wait for earlier ones alone. One that changes names of directories which its session owns enters none: the others
// of those names wait for the surrender, which comes after it. Acknowledging a recall of a read lease, or of an open
// inode, waits for nothing in the cluster, but that of a hold for its release; a session must not let
// other answers wait for that one. Serving the recall of an exclusive lease takes
// one command, on inodes that the session owns and with no name to look behind: nobody else
// has a lease of them, so it recalls nobody, waits for no other command, and ends the
// chain. So there is no cycle.
//
// # Invariants
//
// Builds with package invariants enabled check 1 and 2 at each decision, and the others
// periodically. Lazy recalls (lazytimes.go) are exempt from 1 and 2.
//
//  1. When a change may be proposed, no other session has a lease on its Attr, Name or List keys,
//     except on content that it leaves as it is.
//  2. No such lease is granted while another session changes the key, and no lease at all to a
//     session that has not adopted its epoch.
//  3. Each record is listed under its key. It is also listed under an open session, or is detached
//     and awaits a job. The totals are exact, and the leases are at most Config.MaxAll.
//  4. A key is in the table only while it has a holder or a pending change. Only a key with a
//     pending change has waiters.
//  5. Each recall is indexed by its ID, and is known to its waiters. Tick watches exactly the
//     sessions with an awaited recall that can expire. A job ends each obsolete recall.
//  6. A session that has not reported its open files to this leader counts as having all open.
//  7. A session's lists by age have exactly its records. Open records are sorted by hold.seq.
//  8. A record that is marked as being shed has a recall in its session's queue.
package lease
