package perf

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// The workloads run on one goroutine and call the kernel directly, so that their system calls do
// not depend on the version of Go, tar or libc. Each takes a fraction of a second on an idle
// machine, well below the 5 s after which a client commits dirty files by itself.

const (
	statEntries   = 1000
	statDir       = "stat"
	readFileBytes = 128 << 20
	// treeWriteBytes is tar's write size rounded up to whole pages, so that no kernel splits a write.
	treeWriteBytes = 12 << 10
	// treeFanout is the number of entries per directory of the generated tree, itself included.
	treeFanout = 10
)

// countWorkload is a fixed sequence of operations.
type countWorkload struct {
	name string
	ops  int
	run  func(d countDirs, ops int) error
	// prepare, if set, runs first on another mount, which stays mounted.
	prepare func(d countDirs, ops int) error
}

// countDirs are the paths that a workload may use.
type countDirs struct {
	root  string // holds the files of writeCountFixture
	fresh string // does not exist yet
}

var countWorkloads = []countWorkload{
	{name: ShapeCreate, ops: 1000, run: func(d countDirs, ops int) error { return createEmptyFiles(d.fresh, ops) }},
	{name: "untar", ops: 400, run: untarTree},
	{name: ShapeStat, ops: statEntries, run: statColdThenCached},
	{name: ShapeRead, ops: readFileBytes / largeBytes, run: readSequentially},
	{name: ShapeRandRead, ops: 1000, run: readRandomly},
	{name: ShapeSyncWrite, ops: 200, run: writeSynced},
	{name: "list", ops: largeDirEntries, run: listLong, prepare: fillDirectory},
	{name: "remove", ops: largeDirEntries, run: removeDirectory, prepare: fillDirectory},
}

// treeFileBytes are the sizes of the files in each directory of the generated tree. As in a source
// tree, most are stored inline; one is replicated and one is erasure-coded.
var treeFileBytes = [treeFanout - 1]int{0, 300, 900, 2 << 10, 3 << 10, 6 << 10, 12 << 10, 40 << 10, 100 << 10}

// writeCountFixture writes the files that the workloads read.
func writeCountFixture(ctx context.Context, root string) error {
	if _, err := writeFile(ctx, filepath.Join(root, dataFile), readFileBytes, 1); err != nil {
		return err
	}
	return createEmptyFiles(filepath.Join(root, statDir), statEntries)
}

func entryPath(dir string, i int) string { return filepath.Join(dir, fmt.Sprintf("entry-%04d", i)) }

// withFile opens a file, calls use and closes the file.
func withFile(path string, flags int, use func(fd int) error) error {
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0o600)
	if err == nil {
		err = errors.Join(use(fd), unix.Close(fd))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// transferAll calls unix.Pread or unix.Pwrite, and fails if it transfers less than p.
func transferAll(transfer func(int, []byte, int64) (int, error), fd int, p []byte, off int) error {
	n, err := transfer(fd, p, int64(off))
	if err == nil && n != len(p) {
		return fmt.Errorf("read %d of %d bytes at offset %d: %w", n, len(p), off, io.ErrUnexpectedEOF)
	}
	return err
}

const createFlags = unix.O_CREAT | unix.O_EXCL | unix.O_WRONLY

// statParent follows every creation. Linux 6.18 fetches a changed directory's attributes before
// its next permission check, and Linux 7.3 does not. With this call both send exactly one GETATTR.
func statParent(path string) error {
	_, err := os.Stat(filepath.Dir(path))
	return err
}

func createDir(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil {
		return err
	}
	return statParent(path)
}

// createEmptyFiles creates dir and n empty files in it.
func createEmptyFiles(dir string, n int) error {
	err := createDir(dir)
	for i := 0; i < n && err == nil; i++ {
		path := entryPath(dir, i)
		err = withFile(path, createFlags, func(int) error { return statParent(path) })
	}
	return err
}

// untarTree creates a tree and restores times, owners and modes, as tar does. An operation is
// a file or a directory.
func untarTree(d countDirs, ops int) error {
	content := make([]byte, slices.Max(treeFileBytes[:]))
	benchutil.Fill(content, 1)
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {Sec: 1e9}}
	restore := func(path string, mode uint32) error {
		return errors.Join(unix.UtimesNano(path, times), unix.Chown(path, 0, 0), unix.Chmod(path, mode))
	}
	if err := createDir(d.fresh); err != nil {
		return err
	}
	for i := range ops / treeFanout {
		dir := entryPath(d.fresh, i)
		if err := createDir(dir); err != nil {
			return err
		}
		for j, size := range treeFileBytes {
			path := entryPath(dir, j)
			err := withFile(path, createFlags, func(fd int) error {
				for off := 0; off < size; off += treeWriteBytes {
					if err := transferAll(unix.Pwrite, fd, content[off:min(off+treeWriteBytes, size)], off); err != nil {
						return err
					}
				}
				return errors.Join(statParent(path), restore(path, 0o644))
			})
			if err != nil {
				return err
			}
		}
		if err := restore(dir, 0o755); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
	}
	return nil
}

// statColdThenCached stats each file twice, in random order, so that nothing is prefetched. The
// kernel's cache should answer the second call.
func statColdThenCached(d countDirs, ops int) error {
	for _, i := range shuffled(ops) {
		for range 2 {
			if _, err := os.Lstat(entryPath(filepath.Join(d.root, statDir), i)); err != nil {
				return err
			}
		}
	}
	return nil
}

// readSequentially reads the data file through the page cache, 1 MiB per operation.
func readSequentially(d countDirs, ops int) error {
	p := make([]byte, largeBytes)
	return withFile(filepath.Join(d.root, dataFile), unix.O_RDONLY, func(fd int) (err error) {
		for i := 0; i < ops && err == nil; i++ {
			err = transferAll(unix.Pread, fd, p, i*len(p))
		}
		return err
	})
}

// readRandomly reads distinct 4 KiB blocks of the data file with O_DIRECT.
func readRandomly(d countDirs, ops int) error {
	// A mapping has the alignment that O_DIRECT needs.
	p, err := unix.Mmap(-1, 0, smallBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return err
	}
	err = withFile(filepath.Join(d.root, dataFile), unix.O_RDONLY|unix.O_DIRECT, func(fd int) error {
		for _, block := range shuffled(readFileBytes / smallBytes)[:ops] {
			if err := transferAll(unix.Pread, fd, p, block*smallBytes); err != nil {
				return err
			}
		}
		return nil
	})
	return errors.Join(err, unix.Munmap(p))
}

// writeSynced writes the 4 KiB blocks of a new file in random order, with an fsync after each.
func writeSynced(d countDirs, ops int) error {
	p := make([]byte, smallBytes)
	benchutil.Fill(p, 1)
	return withFile(d.fresh, createFlags, func(fd int) error {
		for _, block := range shuffled(ops) {
			if err := errors.Join(transferAll(unix.Pwrite, fd, p, block*smallBytes), unix.Fsync(fd)); err != nil {
				return err
			}
		}
		return nil
	})
}

// shuffled returns a permutation of 0 to n-1 that is the same in every run.
func shuffled(n int) []int { return rand.New(rand.NewPCG(1, 1)).Perm(n) }
