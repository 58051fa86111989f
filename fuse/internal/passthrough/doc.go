// Package passthrough serves a mount's files from the cache directory (package filecache). With
// Linux 6.9 and root, the kernel reads and writes them there without requests. A handle that is not
// passed through sends READs, and the daemon answers them from a copy of the current version.
//
// A mount has one [Manager], and each open file a [Handle]. The FUSE handlers call Manager.Open to
// choose the I/O mode, and send their reads and changes through the Handle. Without a cache
// directory the Manager is nil and the Handles are zero, and calls go straight to the client.
//
// # Fills and pins
//
// A fill copies the data of a file's READs into the cache. The writes run in the background. Data
// that finds their buffers full is skipped, and fetched again after the last close. A later open
// for reading pins the inode: it makes the copy the inode's backing file, if the cluster's
// attributes still match it.
//
//   - Readers keep the pinned version until the last close or unmap, whatever other mounts do.
//     Only a pin that is open with O_RDWR follows their changes. Attributes are the cluster's.
//   - The kernel refuses to mix backing files and the page cache. So an inode is not pinned while a
//     handle uses its pages. While it is pinned, writers and readers of a newer version use
//     kernel.IODirect.
//   - This mount's changes go to both the cluster and the backing file.
//   - Stores through a shared mapping reach only the backing file. A push finds them by comparison
//     with a shadow copy, and writes them to the cluster. It runs at fsync, close, read and lock,
//     and every second. msync(2) does not wait for it.
//
// # Write passthrough
//
// With Config.Writes, a file that is new or truncated, and open nowhere else, is pinned to an empty
// backing file that the kernel writes. That file's size and times are then the inode's. A push
// compares it with hashes of the cluster's blocks. It also runs every 30 s, before other changes of
// the inode, and after the last close, and an open waits for that last one. Handles with O_SYNC,
// O_DSYNC or O_DIRECT write through requests.
//
// A push that fails leaves its data for the next. After a close or the last unmapping there may be
// no next, so the data is lost, with a recovery copy. If the close has only timed out or was
// killed, the push goes on in the background, and changes of names wait for it.
//
// If the cluster loses pushed data, no comparison would notice that a program has rewritten it. So
// fsync, close, a copy and a rename over another file fail until it is truncated to 0 or unpinned.
//
// # Lock order
//
//	fill.fetching
//	  fill.mu
//	    inode.mu (never held during a request to the cluster)
//	      the cache's lock
//
// pin.order is taken with none of these held, and is held during requests.
package passthrough
