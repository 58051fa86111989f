package fuse

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountinfo"
)

const (
	// kernelReadAheadBytes is the readahead of a new mount. INIT can only lower it.
	kernelReadAheadBytes = 128 << 10
	// maxReadAheadBytes bounds Config.ReadAheadBytes.
	maxReadAheadBytes = 1 << 30
	// bdiDir has a directory with the readahead setting of each mount.
	bdiDir = "/sys/class/bdi"
)

// CheckReadAhead returns an error unless a mount by this process can have n as its
// Config.ReadAheadBytes. More than 128 KiB needs root and a writable /sys. Without them, Mount logs
// a warning and uses 128 KiB.
func CheckReadAhead(n int) error {
	if page := os.Getpagesize(); n < page || n > maxReadAheadBytes || n%page != 0 {
		return cfs.Errorf("", cfs.Invalid, "want a multiple of %dKiB, up to 1GiB", page>>10)
	}
	if n <= kernelReadAheadBytes {
		return nil
	}
	if err := unix.Faccessat(unix.AT_FDCWD, bdiDir, unix.W_OK, unix.AT_EACCESS); err != nil {
		return cfs.Errorf("", cfs.Permission, "more than 128KiB needs root and a writable /sys: %w", err)
	}
	return nil
}

// setReadAhead finds the mount's device, and raises its readahead to n bytes if INIT could not.
func (s *Server) setReadAhead(n int) {
	m, ok, err := mountinfo.At(s.point)
	if err == nil && !ok {
		err = errors.New("the mount is not in the mount table")
	}
	if s.dev = m.Dev; err == nil && n > kernelReadAheadBytes {
		err = os.WriteFile(filepath.Join(bdiDir, m.Dev, "read_ahead_kb"), []byte(strconv.Itoa(n>>10)), 0o644)
	}
	if err != nil {
		s.log.Warn("cannot set readahead: using the kernel's default", "mountpoint", s.point, "err", err)
	}
}
