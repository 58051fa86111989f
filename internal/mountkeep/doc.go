// Package mountkeep keeps the kernel connection of a mount open while the mount has no daemon.
//
// The kernel aborts a FUSE mount when the last descriptor of its connection is closed. A keeper is
// a process that holds one without reading from it, and has announced that in the mount's [Dir].
// Other processes of root in the same PID namespace copy the descriptor with pidfd_getfd(2):
//
//	k, err := mountkeep.Hold("0:57")
//	defer k.Close()
//
// The directory also has the mount's [Settings], and a socket on which the daemon of a mount with
// --keep-mounted reports its [Status].
//
// A mount is named by its device number, as in /proc/self/mountinfo.
package mountkeep
