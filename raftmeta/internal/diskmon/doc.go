// Package diskmon tracks the free space and the sync latency of a replica's metadata disk.
//
// A failed write stops the replica, so a full disk must be detected earlier. While there is enough
// space, the monitor keeps a reserve file. It deletes that file when the disk fills up, which lets
// the replica commit the deletions that free space. The node calls it periodically:
//
//	m.Measure()
//	if m.State() != diskmon.OK || m.TakeSlow() {
//		// Transfer the leadership.
//	}
package diskmon
