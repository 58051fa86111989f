package filecache

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// writtenSuffix is that of a file that is being written. Its name, which goes with Close, tells of a crash.
	writtenSuffix = ".written"
	// writeRoomBytes is what the local file system must have free for a file to be written here, whose size nobody knows yet.
	writeRoomBytes = 256 << 20
)

// Write makes an empty file for an inode that is to be written here; it is gone with its Close. cfs.NoSpace where there is little room.
func (c *Cache) Write(i cfs.Ino) (*File, error) {
	const op = "write to the cache"
	c.mu.Lock()
	closed, paused := c.closed, time.Now().Before(c.paused)
	c.mu.Unlock()
	if closed {
		return nil, cfs.E(op, cfs.Closed, nil)
	}
	var st unix.Statfs_t
	if err := unix.Fstatfs(c.Probe(), &st); err != nil { // This needs no I/O.
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	free := int64(st.Bavail) * int64(st.Bsize)
	if lack := writeRoomBytes - free; paused || lack > 0 && !c.evict(lack, lack) {
		return nil, cfs.Errorf(op, cfs.NoSpace, "not enough space: %d bytes free, %d required", free, writeRoomBytes)
	}
	f, err := c.createTemp(fmt.Sprintf("%x-*%s", uint64(i), writtenSuffix))
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	return &File{File: f, c: c, e: &entry{key: Key{Ino: i}, pins: 1}, written: true}, nil
}

// lost tells of the files that were being written when the cache was last used and not closed, by their names.
func (c *Cache) lost(names []os.DirEntry) {
	var files int
	var bytes int64
	for _, n := range names {
		if info, err := n.Info(); err == nil && strings.HasSuffix(n.Name(), writtenSuffix) {
			files, bytes = files+1, bytes+info.Size()
		}
	}
	if files > 0 {
		c.log.Warn("discarding data that was neither synced nor closed when the previous mount ended", "files", files, "bytes", bytes)
	}
}
