package harness

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// PageBytes is the size of a memory page.
const PageBytes = 4096

// HashFile returns the SHA-256 and the size of a file.
func HashFile(path string) (sum [sha256.Size]byte, n int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return sum, 0, err
	}
	defer f.Close()
	h := sha256.New()
	n, err = io.Copy(h, f)
	return [sha256.Size]byte(h.Sum(nil)), n, err
}

// SyncPath calls fsync on a file or directory.
func SyncPath(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// WithFile opens a file, calls fn and closes the file.
func WithFile(path string, flags int, fn func(*os.File) error) error {
	f, err := os.OpenFile(path, flags, 0o644)
	if err != nil {
		return err
	}
	err = fn(f)
	return errors.Join(err, f.Close())
}

// SetLock applies an fcntl lock command to a whole file.
func SetLock(f *os.File, cmd int, typ int16) error {
	return lockRange(f, cmd, unix.Flock_t{Type: typ})
}

func lockRange(f *os.File, cmd int, lock unix.Flock_t) error {
	for {
		if err := unix.FcntlFlock(f.Fd(), cmd, &lock); err != unix.EINTR {
			return err
		}
	}
}

// ACLFor returns the ACL u::rw-,u:uid:rw-,g::r--,m::rw-,o::--- as an extended attribute.
func ACLFor(uid uint32) []byte {
	return posixcheck.ACLBytes([][3]uint32{{1, 6}, {2, 6, uid}, {4, 4}, {16, 6}, {32, 0}}...)
}

// WantContent checks a file's contents.
func WantContent(t *testing.T, path string, want []byte) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s has %d bytes, %.40q (%v); want %d bytes, %.40q", path, len(got), got, err, len(want), want)
	}
}

// CommitTree syncs every directory and regular file below root, because syncfs(2) does not reach
// every mount.
func CommitTree(t *testing.T, root string) {
	t.Helper()
	must(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && (d.IsDir() || d.Type().IsRegular()) {
			err = SyncPath(path)
		}
		return err
	}))
}
