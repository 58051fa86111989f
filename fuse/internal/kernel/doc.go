// Package kernel is the daemon's end of a FUSE connection. A [Transport] carries the kernel's
// requests to a [FileSystem], and a [Conn] sends notifications and registers backing files.
//
//	t, err := kernel.Start(cfg, fs) // mounts, and calls fs.Connect
//	...
//	t.Serve() // returns when the connection has ended
//
// # /dev/fuse
//
// With [Dev], goroutines read requests from /dev/fuse and write the replies. Only Dev can pause and
// move to another process ([Dev.Pause], [Reattach]). Concurrent small READs move to a pollLoop,
// which fetches them together (see devReads).
//
// # io_uring
//
// FUSE over io_uring (Linux 6.14) is the default. Each possible CPU has a queue, which gets the
// requests of that CPU's processes. Each thread of a queue is bound to the CPU, and has its own
// ring (iopath.Loop) and one entry: the buffers for a request and its reply. One system call sends
// a reply and waits for the next request.
//
// A thread serves its request itself, even if that needs the cluster. A queue starts with three
// threads and grows to maxDepth. If the queues do not fit in Config.RequestBytes, or the kernel
// rejects one of the first entries, Start uses /dev/fuse instead.
//
// Concurrent small READs of one queue move to its batchLoop, which fetches them together.
//
// The queues share one threadBudget. Once that is spent, a queue grows by entries without a thread
// (see overflow).
//
// Lock waits could occupy all threads, so goroutines serve them, and the thread registers another
// entry for the unlock. The kernel never takes an entry back. A thread with several entries passes
// every request to a goroutine, so that a request in one entry never waits for that in another.
//
// INIT, FORGET and INTERRUPT always come through /dev/fuse. An INTERRUPT that overtakes its request
// is retried. The kernel sends none for a signal that came before the request was queued, so a
// FileSystem must check for pending signals itself if Conn.URing is set. In a burst of FORGETs, the
// reader pauses so that the kernel joins them (see forgetPacer).
package kernel
