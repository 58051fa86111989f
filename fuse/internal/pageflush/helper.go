package pageflush

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"

	"golang.org/x/sys/unix"
)

// helperName is argv[0] of the helper. The mount point and its device number follow.
const helperName = "cfs-pageflush"

// message is a request for a node, or the reply with its errno.
type message struct {
	ID, Value uint64
	Refresh   bool // the request is for Flusher.Refresh
}

// handleType is FILEID_INO64_GEN, the type of FUSE's file handles.
const handleType = 0x81

// RunHelper reports whether a Flusher has started this process. If so, it returns when that has
// been closed.
func RunHelper() bool {
	if len(os.Args) != 3 || os.Args[0] != helperName {
		return false
	}
	signal.Ignore(unix.SIGHUP, unix.SIGINT, unix.SIGTERM) // They are meant for the daemon.
	serve(os.Stdin, os.Stdout, func(m message) error { return execute(os.Args[1], os.Args[2], m) })
	return true
}

// serve answers requests concurrently, until the input ends.
func serve(in io.Reader, out io.Writer, execute func(message) error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		var m message
		if binary.Read(in, binary.NativeEndian, &m) != nil {
			return
		}
		wg.Go(func() {
			var errno unix.Errno
			if err := execute(m); err != nil && !errors.As(err, &errno) {
				errno = unix.EIO
			}
			// A pipe keeps so small a write whole. It fails only if the daemon is gone.
			_ = binary.Write(out, binary.NativeEndian, message{ID: m.ID, Value: uint64(errno)})
		})
	}
}

// execute serves a request on the mount with the given device number.
func execute(point, dev string, m message) error {
	at, err := unix.Open(point, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(at)
	var st unix.Statx_t
	if err := unix.Statx(at, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &st); err != nil {
		return err
	}
	if fmt.Sprintf("%d:%d", st.Dev_major, st.Dev_minor) != dev { // It was detached, moved or covered.
		return unix.EXDEV
	}
	root, err := unix.Openat(at, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	handle := make([]byte, 12) // the halves of the node ID, and generation 0
	binary.NativeEndian.PutUint32(handle, uint32(m.Value>>32))
	binary.NativeEndian.PutUint32(handle[4:], uint32(m.Value))
	flags := unix.O_RDONLY | unix.O_NONBLOCK
	if m.Refresh {
		flags = unix.O_PATH
	}
	fd, err := unix.OpenByHandleAt(root, unix.NewFileHandle(handleType, handle), flags|unix.O_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if m.Refresh {
		return unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_MODE, &st)
	}
	return unix.Fdatasync(fd)
}
