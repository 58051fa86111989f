// Package synchook calls a function at each sync(2) on the machine, and makes sync(2) wait for it.
// The kernel sends no request for that call to an ordinary FUSE mount.
//
//	h, err := synchook.Start("/mnt/cfs", func(ctx context.Context) { commit(ctx) }, log)
//	defer h.Close()
//
// sync(2) makes every ext4 file system flush its device, even a clean one. A hook is an empty ext4
// file system on a loop device, whose backing file this process serves over a FUSE connection of
// its own. Neither file system is in a mount table.
//
//	sync(2) -> ext4 -> flush of the loop device -> FSYNC of the backing file -> the function
//
// The kernel flushes after it has started to write back the pages of all file systems. A sync(2)
// that arrives during a flush waits for another one, so each is followed by a whole call of the
// function. Nothing is ever dirty, so periodic write-back and memory reclaim never reach the hook.
//
// A hook needs root, loop devices, ext4 and Linux 5.8.
//
// # What deadlocks
//
// Mounting and unmounting the ext4 file system wait for the FUSE connection, and no signal ends
// those waits. If the process that serves it were killed during one, that thread would keep the
// connection open, and every sync(2) would hang. So a helper process holds the mount and the
// device, and never has the connection. If the server dies, the kernel aborts the connection and
// the helper exits. At its exit, for whatever reason, the kernel unmounts and frees the device.
//
// The helper is the same executable, whose main function must call RunHelper. The function must not
// wait for a sync(2).
package synchook
