// Package ceiling measures the highest rates that a three-node 4+2 cluster can reach on this
// machine. Its nodes do only the work that no implementation can avoid: loopback TCP, optionally
// with TLS, and direct I/O on prewritten files. The client makes one CRC32C pass over the data.
// There is no FUSE, metadata, parity arithmetic or recovery.
//
// [Start] runs each node as a child process, which must call [Serve]:
//
//	c, err := ceiling.Start(ctx, ceiling.Config{Command: argv, Dir: dir, DataBytes: 2 << 30})
//	...
//	defer c.Close()
//	result, err := c.Write(ctx)
//
// A node exits when its standard input is closed, and its device files are unlinked while open.
// Nothing is left behind if the parent is killed.
//
// The gate's floors are ratios to these rates, so a change that makes this package slower weakens
// the gate.
package ceiling
