// Package mountd serves one FUSE mount, from the first connection to the final flush.
//
//	d := mountd.New(mountd.Config{Mountpoint: "/mnt", Servers: servers, Timeout: time.Minute})
//	err := d.Run(ctx, func() { fmt.Println("mounted") })
//
// The caller handles flags, signals, log files and detaching from the terminal.
//
// A daemon holds a mount lock, a locked file named after the mount's device number. [Unmount] waits
// for that lock and reads the result of the final flush from the file.
//
// In a takeover, a new daemon inherits the kernel connection, the session and the mount lock from
// the running one, so programs keep their open files. Package takeover defines the protocol.
//
// In a recovery, a new daemon serves the mount of one that has exited. See package mountkeep.
package mountd
