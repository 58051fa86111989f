package perf

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// largeDirEntries is more than a client reads in order to acquire a directory.
	largeDirEntries = 5000
	// direntBufferBytes is the size of glibc's buffer for readdir(3).
	direntBufferBytes = 32 << 10
)

// fillDirectory creates a directory of 1,000-byte files. The mount keeps their exclusive leases.
func fillDirectory(d countDirs, ops int) error {
	content := make([]byte, 1000)
	benchutil.Fill(content, 1)
	err := os.Mkdir(d.fresh, 0o700)
	for i := 0; i < ops && err == nil; i++ {
		err = withFile(entryPath(d.fresh, i), createFlags, func(fd int) error { return transferAll(unix.Pwrite, fd, content, 0) })
	}
	if err != nil {
		return err
	}
	return withFile(d.fresh, unix.O_RDONLY, unix.Fsync)
}

// eachEntry lists the directory open as fd, and calls visit for each name before it reads further.
// It fails unless there are want names.
func eachEntry(fd, want int, visit func(name string) error) error {
	buf := make([]byte, direntBufferBytes)
	for seen := 0; ; {
		n, err := unix.Getdents(fd, buf)
		if err == nil && n == 0 && seen != want {
			err = fmt.Errorf("listed %d entries, want %d", seen, want)
		}
		if err != nil || n == 0 {
			return err
		}
		_, count, names := unix.ParseDirent(buf[:n], -1, nil)
		seen += count
		for _, name := range names {
			if err := visit(name); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
}

// listLong makes the calls of ls -l: a stat of each entry, and reads of its label and its ACL.
func listLong(d countDirs, ops int) error {
	return withFile(d.fresh, unix.O_RDONLY, func(fd int) error {
		return eachEntry(fd, ops, func(name string) error {
			path := d.fresh + "/" + name
			for _, xattr := range []string{"security.selinux", "system.posix_acl_access"} {
				if _, err := unix.Lgetxattr(path, xattr, nil); err != nil && !errors.Is(err, unix.ENODATA) {
					return err
				}
			}
			return unix.Lstat(path, new(unix.Stat_t))
		})
	})
}

// removeDirectory makes the calls of rm -rf: it lists the directory, and then removes the entries.
func removeDirectory(d countDirs, ops int) error {
	err := withFile(d.fresh, unix.O_RDONLY, func(fd int) error {
		var names []string
		err := eachEntry(fd, ops, func(name string) error {
			names = append(names, name)
			return nil
		})
		for i := 0; i < len(names) && err == nil; i++ {
			if err = unix.Unlinkat(fd, names[i], 0); err == nil {
				err = unix.Fstat(fd, new(unix.Stat_t)) // see statParent
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return unix.Rmdir(d.fresh)
}
