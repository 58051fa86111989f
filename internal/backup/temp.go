package backup

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// tempPattern is the pattern of the names that files have until they are complete.
	tempPattern = ".cfs-backup-*.partial"
	// minAbandonedAge protects a file that its writer has yet to lock, or has locked on a machine
	// that does not share its locks with this one.
	minAbandonedAge = 30 * time.Second
	// locklessAbandonedAge replaces it on a file system without locks.
	locklessAbandonedAge = 24 * time.Hour
)

// createTemp creates a temporary file, which is locked until it is closed.
func createTemp(dir string) (hostfs.File, error) {
	f, err := hostfs.CreateTemp(dir, tempPattern)
	if err == nil {
		// The file system may have no locks.
		_ = hostfs.Flock(f, syscall.LOCK_EX|syscall.LOCK_NB)
	}
	return f, err
}

// RemoveAbandoned removes the temporary files that killed backups have left in dir. It skips those
// that it cannot remove, which may belong to another user.
func RemoveAbandoned(dir string) {
	entries, _ := hostfs.ReadDir(dir) // A backup needs only write access to the directory.
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if temp, _ := filepath.Match(tempPattern, e.Name()); temp && e.Type().IsRegular() && isAbandoned(path) {
			_ = hostfs.Remove(path)
		}
	}
}

func isAbandoned(path string) bool {
	f, err := hostfs.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || time.Since(info.ModTime()) < minAbandonedAge {
		return false
	}
	err = hostfs.Flock(f, syscall.LOCK_SH|syscall.LOCK_NB)
	return err == nil || !errors.Is(err, syscall.EWOULDBLOCK) && time.Since(info.ModTime()) > locklessAbandonedAge
}

// createFile durably creates a file of mode 0600, which must not exist.
func createFile(path string, content []byte) error {
	temp, err := createTemp(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer hostfs.Remove(temp.Name())
	_, err = temp.Write(content)
	if err = errors.Join(err, temp.Sync(), temp.Close()); err != nil {
		return err
	}
	return publish(temp.Name(), path)
}

// publish durably gives a file a name that must not exist. The caller removes the temporary name.
func publish(temp, path string) error {
	if err := hostfs.Link(temp, path); err != nil {
		if _, err := hostfs.Lstat(path); err == nil {
			return syscall.EEXIST
		}
		if err := hostfs.Rename(temp, path); err != nil { // The file system may have no hard links.
			return err
		}
	}
	if err := durable.SyncDir(filepath.Dir(path)); err != nil {
		return errors.Join(err, hostfs.Remove(path))
	}
	return nil
}
