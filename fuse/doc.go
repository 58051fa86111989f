// Package fuse serves a client at a mount point. It implements go-fuse's RawFileSystem, with one
// handler for each request of the FUSE protocol.
//
// The handlers are in names.go, inode.go, create.go, file.go, dir.go, locks.go and mountctl.go.
// Each starts a request (request.go) and calls the client through the interfaces of backend.go.
// mount.go, unmount.go, handover.go and recover.go start and end a [Server]. lossguard.go refuses
// the changes of jobs that have lost one. The other parts are packages:
//
//	internal/kernel       the /dev/fuse and io_uring transports, and notifications
//	internal/kernelcache  the record of what the kernel caches of each inode
//	internal/passthrough  files that the kernel reads and writes in the cache directory
//	internal/handover     the state that a new daemon takes over, or recovers after a crash
//	internal/procjobs     the processes and control groups that form a job
//	internal/pageflush    the helper process that writes back mappings
//	internal/synchook     the loop device through which sync(2) reaches the daemon
//	filecache             the cache directory itself
//
// # Node IDs
//
// A node ID is the inode number, except that the mount's root is always 1 (rooted.go). Inode
// numbers are never reused, so the daemon keeps no table of nodes, and an NFS file handle is valid
// on every mount. A removed inode returns ESTALE, and the kernel resolves the path again
// (retry.go). An inode in a snapshot has its own number, and so its own pages. A directory that
// another mount has moved can briefly have a second ID (moved.go, standin.go).
//
// # Kernel caches
//
// The kernel caches attributes, entries and pages only under the client's leases. The daemon
// invalidates them before the client acknowledges a recall (caches.go, entries.go), so a program
// sees a change on another mount once that call has returned. The limits of this, and why it does
// not deadlock, are in docs/dev/design/fuse.md. After a suspension of the machine,
// the kernel also uses its caches for the rest of their timeouts.
//
// A mounted snapshot is cached for as long as its one lease lasts, and needs no OPEN (snapshot.go).
//
// The kernel may discard a reply with attributes. So the daemon raises the size of a file that other
// mounts write with a notification, before it replies (sizes.go).
//
// The writeback cache is off: a write(2) reaches the client before it returns. A store to a mapping
// reaches it at msync, through the kernel's flusher, or when a recall drops the page. Appending
// handles, and new handles of a shared file that is being written, bypass the page cache
// (iomode.go).
//
// # Permissions
//
// The kernel checks the mode and the POSIX ACL, and the daemon repeats the checks that may have
// used an old mode or owner (recheck.go). The cluster applies default ACLs and the umask. The
// daemon clears set-ID bits and capabilities (setid.go), because the kernel would otherwise ask
// for security.capability before each write. overlayfs acts with credentials that a request does
// not show, and needs exceptions to both (overlay.go).
//
// # Durability and locks
//
// Data is durable when fsync(2) returns, or close(2) with Options.CommitOnClose. sync(2) commits
// all of root's mount (synccalls.go). docs/dev/client.md has the rules for the other calls.
//
// The client handles all locks, except those of flock(2) on a directory, which the kernel does not
// report. FLUSH releases a process's fcntl locks, so read-only handles need it too. RELEASE
// releases flock and OFD locks. The kernel does not mark OFD locks, so a cycle of waits for them
// fails with EDEADLK, unlike on a local file system. As with NFS, dirty data is committed before a
// lock changes, and the new holder drops outdated pages.
//
// # Interrupts
//
// Programs do not expect EINTR from a disk, so a request is canceled only if its thread is dying,
// as with an NFS hard mount, or after Options.Timeout. Any signal ends a wait for a lock.
//
// # What deadlocks
//
// The process that serves a mount must not use it. A page fault in a mapping blocks a thread that
// the garbage collector waits for, after it has stopped the goroutine that would reply. System
// calls work, but if the process is killed during one, its thread and the connection never end.
package fuse
