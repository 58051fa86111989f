package filecache

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// minDirectBytes is the size from which a write bypasses the page cache. Allocating pages takes
// more CPU time than the rest of a fill, but small direct writes are slow.
const minDirectBytes = 128 << 10

// partFile writes to the partial file of a Fill. It is not safe for concurrent use, except that the
// file may be closed at any time.
type partFile struct {
	*os.File
	direct     bool // the descriptor has O_DIRECT
	noDirect   bool // the file system has refused direct I/O
	dirtyBytes int  // written to the page cache since writeback last started
}

// writeBuffers writes consecutive buffers. aligned reports whether they suit direct I/O.
func (f *partFile) writeBuffers(data [][]byte, off uint64, aligned bool) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	// Control keeps the descriptor's number from being reused after a concurrent Close.
	if closed := conn.Control(func(fd uintptr) { err = f.writeFD(int(fd), data, int64(off), aligned) }); closed != nil {
		err = closed
	}
	if err != nil {
		return &os.PathError{Op: "write", Path: f.Name(), Err: err}
	}
	return nil
}

func (f *partFile) writeFD(fd int, data [][]byte, off int64, aligned bool) error {
	size := totalBytes(data)
	if aligned && size >= minDirectBytes && !f.noDirect {
		err := f.setDirect(fd, true)
		if err == nil {
			err = pwriteAll(fd, data, off)
		}
		if !errors.Is(err, unix.EINVAL) {
			return err
		}
		f.noDirect = true
	}
	if err := f.setDirect(fd, false); err != nil {
		return err
	}
	if err := pwriteAll(fd, data, off); err != nil {
		return err
	}
	if f.dirtyBytes += size; f.dirtyBytes >= writebackBytes {
		f.dirtyBytes = 0
		_ = unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE) // Fill.Sync reports errors.
	}
	return nil
}

func (f *partFile) setDirect(fd int, direct bool) error {
	if f.direct == direct {
		return nil
	}
	flags := 0
	if direct {
		flags = unix.O_DIRECT
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
	if err == nil {
		f.direct = direct
	}
	return err
}

// pwriteAll is pwritev(2) that continues after a short write. It does not modify data.
func pwriteAll(fd int, data [][]byte, off int64) error {
	for len(data) > 0 {
		n, err := unix.Pwritev(fd, data, off)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return err
		}
		for off += int64(n); len(data) > 0 && n >= len(data[0]); data = data[1:] {
			n -= len(data[0])
		}
		if n > 0 {
			data = append([][]byte{data[0][n:]}, data[1:]...)
		}
	}
	return nil
}

func totalBytes(data [][]byte) (n int) {
	for _, b := range data {
		n += len(b)
	}
	return n
}
