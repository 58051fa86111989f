// Package fuse puts the client behind a mount point: the kernel's VFS asks, the
// client answers. It implements go-fuse's RawFileSystem, one method for each
// request of the FUSE protocol.
//
// The handlers are in names.go, inode.go, create.go, file.go, dir.go, locks.go and mountctl.go. Each
// starts a request (request.go) and calls the client through the interfaces of backend.go. mount.go,
// unmount.go, handover.go and recover.go start and end a [Server]. The other parts are packages:
//
//	internal/kernel       the /dev/fuse and io_uring transports, and notifications
//	internal/passthrough  files that the kernel reads and writes in the cache directory
//	internal/handover     the state that a new daemon takes over, or recovers after a crash
//	filecache             the cache directory itself
//
// # Node ids
//
// A node id is the inode number. Inode numbers are never reused, so there is no
// tree to keep, no generation, and nothing to do at FORGET. An inode that is
// gone answers ESTALE, at which the kernel looks the path up once more (retry.go). The root is 1 to the kernel whatever
// directory that is: rooted exchanges the numbers, and kernel.Conn for notifications. A file handle is a node id too:
// what the kernel has forgotten it looks up by that (CAP_EXPORT_SUPPORT), so that a handle is good on
// every mount, for NFS's server as well.
//
// An inode in a snapshot has its own number, so it is a separate node with its own pages.
//
// # Caches of the kernel
//
// The kernel keeps what the client has a lease of, for as long as that lasts, at most maxKernelTTL, and
// nothing else. A change elsewhere recalls the lease; before the client acknowledges that, the kernel is
// told (caches). So a program here sees what a program elsewhere has done once its call has returned.
//
// Attributes, ACLs and pages of an inode are taken back by INVAL_INODE, for which the acknowledgement waits: as long as
// pages are under I/O, at most client.ForgetTimeout. A read(2) asks for attributes that the kernel does not have before it
// believes pages (CAP_AUTO_INVAL_DATA), so that only a mapping may see the old ones for longer then, until that I/O has ended.
//
// Directory entries, absent ones too, are cached for at most entryTTL. A recall expires them with
// INVAL_ENTRY, or waits until they time out (entries.go).
//
// Pages of a file survive an open if the lease of the inode has gone on since the open
// before, or else if its generation is the same. What this mount changes the kernel has in its pages, and drops attributes by itself.
// The kernel gets the pages of a small file that is in the client's memory with its open (ahead.go), as if it had read them then.
// There is no writeback cache: a write(2) reaches the client before it returns; what is written to a mapping reaches it at
// msync, by the kernel's flusher, or when a recall drops the page.
//
// A file that other mounts have open too, one of all for writing, is opened without pages (FOPEN_DIRECT_IO): the client commits each write
// before it is answered, and no request holds pages that a recall would wait for. Handles that were there before keep the kernel's pages, which
// are dropped before the other's write returns. Handles with O_APPEND never use pages (append.go), and with Options.Strict none does; mappings always do. Before Linux 6.6 a file
// without pages cannot be mapped shared, so there only appending handles bypass them: two others that write to one file wait for each other, 300 ms at a time.
//
// What remains: an INVAL_INODE makes the kernel ignore the answer to a GETATTR that is just on its way, and go on with what it had
// before; a reader that asks while one change after the other is made may be one behind, and whoever maps a file then that another mount has
// just made and written may meet SIGBUS, since the kernel's size is the old one until an fstat(2) is not overtaken. After a suspension
// of the machine the kernel goes on with what is left of maxKernelTTL. Deadlocks: docs/dev/decisions/016-kernel-caches.md.
//
// # Permissions
//
// The kernel checks them (default_permissions), by the mode and by the POSIX ACLs
// that it asks for (CAP_POSIX_ACL). That a file has no access ACL is believed for as long
// as the lease of its attributes goes on. The cluster keeps mode and ACL in step, gives what is made the default ACL
// of its directory, and applies the umask where there is none (CAP_DONT_MASK): only there
// both are known at once. Where an access ACL takes set-group-ID away the kernel says so with it
// (CAP_SETXATTR_EXT, since Linux 5.14). The daemon repeats the checks that the kernel may have made
// by an old mode or owner (recheck.go).
//
// # Privileges
//
// CAP_HANDLE_KILLPRIV_V2 is negotiated, because without it each small write
// asks for security.capability first. In return set-user-ID and set-group-ID
// are cleared here (setid.go), by the rules of a local file system. Requests do not carry the
// caller's supplementary groups, and only writes and truncations say whether it has CAP_FSETID. The
// daemon reads the rest from /proc. A handle caches that its file has nothing to clear
// (privcache.go), so that a WRITE is usually a single call of the client.
//
// # Durability
//
// Data is durable when fsync(2) returns. A directory entry is durable when fsync of the file or of
// the directory returns, or with --sync-names when the call that changed it returns. The commit of a
// closed file starts within 20 ms, or 100 ms while more files are being closed; with
// Options.CommitOnClose, close(2) waits for it as fsync does. syncfs(2) commits
// everything if the kernel passes it on (syncfs.go). A mount that is killed loses only what was not
// synced, the newest first.
//
// # Interrupts
//
// The kernel sends INTERRUPT for any signal, and an answer of EINTR reaches
// programs that do not expect one of a disk. So a request is given up only when
// its thread is about to die (see request), as NFS does with hard mounts. A wait for a
// lock (SETLKW) ends at any signal, as everywhere. If the thread is outside the daemon's PID
// namespace, its request fails with EIO a minute after a signal of any kind.
//
// Options.Timeout gives every request but those waits an end: EIO. The client goes on with what it has been
// given; a command whose outcome is not known is made sure of before anything is answered from memory.
//
// # The end of a mount
//
// The kernel tells the daemon of the end of the connection alone, which comes with the last copy of the mount: other
// mount namespaces and bind mounts have copies. After an unmount poll(2) of /dev/fuse tells the two apart (POLLERR: the
// connection is over). Unmount returns when it finds that copies live on, so that the daemon can write everything and
// end, and they get ENOTCONN. When somebody else unmounts, Departed tells the daemon, which goes on serving the copies.
//
// Before a daemon ends under a mount that is in use it has the kernel write back what was stored through mappings (Flush). A daemon that is
// killed may have a thread in a notification that waits for pages, and with it for the daemon: a guard process aborts the connection then
// (docs/dev/decisions/026-the-guard-of-a-mount.md).
//
// # Locks
//
// The kernel keeps none: each lock of a file is asked of the cluster (flock(2) of a
// directory alone stays within the mount, the kernel does not tell of it). The owner of a
// fcntl lock is a process, which ends its locks by closing any descriptor of the file: so
// every handle outside snapshots is flushed at close, one for reading too (it costs a
// request of some 25 us, answered from memory where there are no locks). The owner of a
// flock or an OFD lock is the open file: RELEASE ends it. The kernel does not tell OFD
// locks from others, so that a circle of waits of those is EDEADLK too, as it is not on a
// local file system.
//
// Locks are points of coherence, as with NFS: what is written or stored is committed before a lock
// is set or removed, and who gets one drops pages that others have made old.
//
// # What deadlocks
//
// A process that uses its own mount: a page fault of an mmap holds a thread that
// the garbage collector waits for, while the collector has stopped the goroutine
// that would answer it. Plain system calls are answered, but if the process is killed
// while one waits, its thread never ends, with it the connection stays open, and whoever looks
// at the mount waits for good.
package fuse
