package filebackup

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// restic's mount fails a call with EINTR if its thread gets a signal, and the Go runtime sends
// signals to preempt goroutines. Package os repeats most interrupted calls. The functions in this
// file cover the others that a restore makes on that mount.

// retryInterrupted repeats a call until no signal interrupts it.
func retryInterrupted[T any](call func() (T, error)) (T, error) {
	for {
		if result, err := call(); !errors.Is(err, unix.EINTR) {
			return result, err
		}
	}
}

// lstat is root.Lstat without EINTR.
func lstat(root *os.Root, name string) (fs.FileInfo, error) {
	return retryInterrupted(func() (fs.FileInfo, error) { return root.Lstat(name) })
}

// listXattrs is unix.Listxattr without EINTR.
func listXattrs(path string, buf []byte) (int, error) {
	return retryInterrupted(func() (int, error) { return unix.Listxattr(path, buf) })
}

// getXattr is unix.Getxattr without EINTR.
func getXattr(path, name string, buf []byte) (int, error) {
	return retryInterrupted(func() (int, error) { return unix.Getxattr(path, name, buf) })
}
