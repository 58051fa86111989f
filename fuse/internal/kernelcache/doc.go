// Package kernelcache records what the kernel may have cached of each inode: its attributes, size,
// pages and directory entries.
//
// The package has no clock, goroutine or I/O. The caller passes in the time, reports each event to
// the inode's [Record], and sends the notifications that the record asks for:
//
//	n := table.Lock(ino, now)
//	keep := n.RecallKeepsPages()
//	undoing := n.Undoing()
//	n.Unlock()
//	// Send INVAL_INODE, and repeat it until the replies in undoing cannot undo it.
//
// All times are durations since any fixed moment.
//
// # Replies in flight
//
// A reply takes effect when the thread that made the request next runs, so a notification can
// overtake it. The kernel does not report that moment. A [Reply] is settled once a later event
// proves that it has taken effect, or else after [MaxReplyDelay]. Its kind decides what a late one
// can do, and how that is prevented:
//
//	reply                      a late one                  remedy
//	GETATTR                    is discarded                none is needed
//	SETATTR, LINK, MKDIR, ...  stores old attributes       they get no timeout
//	the same, O_TRUNC          lowers the size             a size update waits until it has settled
//	CREATE                     stores old attributes       a recall waits, and probes for proof
//	LOOKUP, READDIRPLUS        adds the inode              a recall repeats until it finds the inode
//	LOOKUP                     renews an expired entry     a recall waits until it has settled
//	any with an entry          starts the timeout late     the entry counts from its settling
//	OPEN                       drops the pages of a write  the write drops what was read since
//
// A request can be late too. The kernel sends the writes of a file one at a time, so the record
// orders a WRITE by the end of the previous one, and not by its own arrival.
//
// # Lifetime
//
// A record lasts while the file is open, the kernel may have its pages, or a timeout is running.
// A full table refuses new timeouts, and forgets the pages of closed files, which their next open
// then drops. It evicts nothing that a request or a recall depends on.
//
// # Locking
//
// [Table.Lock] locks a shard of the table. The caller must not lock a second record, notify the
// kernel or call the client until it has unlocked the first.
package kernelcache
