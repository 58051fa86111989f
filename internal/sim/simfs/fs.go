package simfs

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/internal/hostfs"
)

// FS implements hostfs.FS. It is safe for concurrent use.
type FS struct {
	// BeforeSync, if set, is called with the path of each file or directory that is about to be
	// synced. It may sleep or cut the power. Set it before the first use.
	BeforeSync func(path string)

	dir  string
	size int64

	mu      sync.Mutex // guards the fields below, and all inodes and open files
	root    *inode
	journal []change // the changes to names that are not durable, oldest first
	ballast int64    // bytes that Fill has taken
	refused bool     // a write has failed for lack of space
}

type inode struct {
	mode    fs.FileMode
	mtime   time.Time
	entries map[string]*inode
	locker  *file

	data        []byte
	allocated   int64
	syncedBytes int
	overwritten map[int][]byte // the durable content of changed sectors, by offset
}

func newInode(mode fs.FileMode) *inode {
	return &inode{mode: mode, mtime: time.Now(), entries: map[string]*inode{}, overwritten: map[int][]byte{}}
}

// entry is a name in a directory, and its inode or nil.
type entry struct {
	dir  *inode
	name string
	node *inode
}

// change lists the entries that one operation replaced.
type change []entry

// set makes the name refer to node, or removes it if node is nil.
func (e entry) set(node *inode) {
	if e.dir.entries[e.name] = node; node == nil {
		delete(e.dir.entries, e.name)
	}
}

// New returns an empty file system of the given size, whose root has the path dir.
func New(dir string, sizeBytes int64) *FS {
	return &FS{dir: dir, size: sizeBytes, root: newInode(fs.ModeDir | 0o755)}
}

// resolve returns the entry of a path whose directory exists.
func (s *FS) resolve(path string) (entry, error) {
	rest, ok := strings.CutPrefix(filepath.Clean(path)+"/", s.dir+"/")
	if !ok {
		return entry{}, syscall.EXDEV
	}
	e := entry{node: s.root}
	for name := range strings.FieldsFuncSeq(rest, func(r rune) bool { return r == '/' }) {
		switch {
		case e.node == nil:
			return entry{}, syscall.ENOENT
		case !e.node.mode.IsDir():
			return entry{}, syscall.ENOTDIR
		}
		e = entry{e.node, name, e.node.entries[name]}
	}
	return e, nil
}

// at calls fn with the entry of path, under the lock.
func (s *FS) at(op, path string, fn func(entry) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, err := s.resolve(path)
	if err == nil {
		err = fn(e)
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: path, Err: err}
	}
	return nil
}

// create gives node the unused name of e.
func (s *FS) create(e entry, node *inode) error {
	if e.node != nil {
		return syscall.EEXIST
	}
	s.journal = append(s.journal, change{e})
	e.set(node)
	return nil
}

// OpenFile implements hostfs.FS. A truncation is durable at once.
func (s *FS) OpenFile(path string, flag int, perm fs.FileMode) (hostfs.File, error) {
	f := &file{fs: s, path: path, writable: flag&(os.O_WRONLY|os.O_RDWR) != 0}
	err := s.at("open", path, func(e entry) error {
		switch f.node = e.node; {
		case flag&os.O_APPEND != 0:
			return syscall.EOPNOTSUPP
		case flag&os.O_CREATE != 0 && (e.node == nil || flag&os.O_EXCL != 0):
			f.node = newInode(perm)
			return s.create(e, f.node)
		case e.node == nil:
			return syscall.ENOENT
		case f.writable && e.node.mode.IsDir():
			return syscall.EISDIR
		case flag&os.O_TRUNC != 0:
			e.node.data = nil
			e.node.markSynced()
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// ReadDir implements hostfs.FS.
func (s *FS) ReadDir(path string) (list []fs.DirEntry, err error) {
	err = s.at("readdir", path, func(e entry) error {
		switch {
		case e.node == nil:
			return syscall.ENOENT
		case !e.node.mode.IsDir():
			return syscall.ENOTDIR
		}
		for _, name := range slices.Sorted(maps.Keys(e.node.entries)) {
			list = append(list, fs.FileInfoToDirEntry(e.node.entries[name].info(name)))
		}
		return nil
	})
	return list, err
}

// Mkdir implements hostfs.FS.
func (s *FS) Mkdir(path string, perm fs.FileMode) error {
	return s.at("mkdir", path, func(e entry) error { return s.create(e, newInode(fs.ModeDir|perm)) })
}

// Remove implements hostfs.FS.
func (s *FS) Remove(path string) error {
	return s.at("remove", path, func(e entry) error {
		switch {
		case e.node == nil:
			return syscall.ENOENT
		case len(e.node.entries) > 0:
			return syscall.ENOTEMPTY
		case e.node == s.root:
			return syscall.EBUSY
		}
		s.journal = append(s.journal, change{e})
		e.set(nil)
		return nil
	})
}

// between is like at, for an existing source and a destination.
func (s *FS) between(op, from, to string, fn func(src, dst entry) error) error {
	return s.at(op, from, func(src entry) error {
		if src.node == nil {
			return syscall.ENOENT
		}
		dst, err := s.resolve(to)
		if err != nil {
			return err
		}
		return fn(src, dst)
	})
}

// Rename implements hostfs.FS. Like os.Rename, it never replaces a directory.
func (s *FS) Rename(from, to string) error {
	return s.between("rename", from, to, func(src, dst entry) error {
		if dst.node != nil && dst.node.mode.IsDir() {
			return syscall.EEXIST
		}
		s.journal = append(s.journal, change{src, dst})
		src.set(nil)
		dst.set(src.node)
		return nil
	})
}

// Link implements hostfs.FS.
func (s *FS) Link(from, to string) error {
	return s.between("link", from, to, func(src, dst entry) error { return s.create(dst, src.node) })
}

// Space implements hostfs.FS.
func (s *FS) Space() (free, total uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint64(s.free()), uint64(s.size)
}

func (s *FS) free() int64 { return max(0, s.size-s.ballast-s.root.usage()) }

func (n *inode) usage() int64 {
	total := max(int64(len(n.data)), n.allocated)
	for _, child := range n.entries {
		total += child.usage()
	}
	return total
}
