// Package simkernel models the Linux VFS and FUSE driver above a mount's request handlers.
//
//	k := simkernel.New(simkernel.Config{Seed: 1, ReplyDelay: time.Millisecond})
//	err := fuse.Simulate(fuse.Config{Client: c}, k)
//	defer k.Unmount()
//	f, err := k.OpenAt(ctx, cred, cfs.RootIno, "name", os.O_RDONLY)
//
// Each exported method of Kernel and File is a system call on a new thread, and returns a
// syscall.Errno. The end of its context kills that thread. An inode number stands for an O_PATH
// descriptor; if the inode is not cached, the model opens it like open_by_handle_at(2).
//
// The model has the behavior that cache coherence depends on:
//
//   - Attributes and directory entries, also absent ones, are cached until their timeouts.
//   - A request can reach its handler late, so a later one can overtake it.
//   - A reply can reach the caches late, so a notification can overtake it. The attributes in a
//     reply to GETATTR, LOOKUP or READDIRPLUS are then discarded, and the old ones stay in use.
//     Those in any other reply, and all entries, are stored regardless.
//   - A change of a directory holds its lock, and a first lookup or a listing shares it.
//     INVAL_ENTRY waits for that lock. An expired entry is revalidated without it.
//   - Pages are locked during a READ or a partial WRITE, and INVAL_INODE waits for them. A new size
//     or modification time drops them. Read-ahead and RELEASE are asynchronous.
//   - STORE raises the size before it waits for a page. No notification lowers it.
//   - A call that resolves a name is retried once after ESTALE.
//
// Where kernel versions differ, the model follows the one that guarantees less. A writable mapping
// lasts for one call, File.Store. There is no O_DIRECT, passthrough, set-ID handling or limit of
// background requests. The model does not follow symbolic links, or lock a directory that is
// removed or renamed.
//
// # Locking
//
// Kernel.mu guards all state. A thread holds it except while it waits. The modelled locks nest so:
//
//	Kernel.renaming
//	  directories, by inode number
//	    other inodes, by inode number
//	      pages
package simkernel
