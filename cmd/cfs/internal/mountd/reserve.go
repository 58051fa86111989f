package mountd

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// Reserve marks this process as the one that waits to mount at point. It fails with cfs.Busy if
// another one does. release may be called more than once.
func Reserve(point string) (release func(), err error) {
	op := "mount " + point
	path := filepath.Join(filepath.Dir(lockPath("")), fmt.Sprintf("waiting-%.16x", sha256.Sum256([]byte(point))))
	if err := makeLockDir(); err != nil {
		return nil, err
	}
	// The file stays: removing it would let two processes lock different files of one name.
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	lock := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart}
	if err := unix.FcntlFlock(f.Fd(), unix.F_SETLK, &lock); err != nil {
		defer f.Close()
		if unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK {
			return nil, cfs.Errorf(op, cfs.Busy, "process %d is already waiting to mount there", lock.Pid)
		}
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	return func() { _ = f.Close() }, nil // Nothing was written.
}
