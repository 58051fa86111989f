package generation

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/mountinfo"
)

// Class is a class on this node.
type Class struct {
	Dir  string // absolute, without symbolic links
	Name string
}

// Point returns the mount point of a generation.
func (c Class) Point(number int) string {
	if number == 0 {
		return filepath.Join(c.Dir, c.Name)
	}
	return filepath.Join(c.Dir, c.Name+"."+strconv.Itoa(number))
}

// Parse is the inverse of Class.Point.
func Parse(point string) (c Class, number int, ok bool) {
	name, suffix, _ := strings.Cut(filepath.Base(point), ".")
	number, _ = strconv.Atoi(suffix) // The comparison rejects an invalid suffix.
	c = Class{filepath.Dir(point), name}
	return c, number, number >= 0 && c.Point(number) == point
}

// Mount is a mounted generation.
type Mount struct {
	mountinfo.Mount
	Class  Class
	Number int
	// Volumes is the number of its bind mounts.
	Volumes int
}

// Mounts returns the generations of all classes in dir that a mount table shows.
func Mounts(table []mountinfo.Mount, dir string) (mounts []Mount) {
	for _, m := range table {
		if class, number, ok := Parse(m.Point); ok && class.Dir == dir && m.IsClaudeFS() {
			mounts = append(mounts, Mount{m, class, number, CountVolumes(table, m)})
		}
	}
	return mounts
}

// CountVolumes returns the number of bind mounts of a generation in the mount table of any
// namespace. The generation itself may appear under other paths than its own.
func CountVolumes(table []mountinfo.Mount, generation mountinfo.Mount) (n int) {
	tail := "/" + filepath.Join(filepath.Base(filepath.Dir(generation.Point)), filepath.Base(generation.Point))
	for _, m := range table {
		if m.Dev == generation.Dev && (m.Root != "/" || !strings.HasSuffix(m.Point, tail)) {
			n++
		}
	}
	return n
}

func (c Class) currentPath() string { return c.Point(0) + ".current" }

// Current returns the generation that new pods get.
func (c Class) Current() (int, error) {
	text, err := os.ReadFile(c.currentPath())
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	number, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 31)
	if err != nil {
		return 0, fmt.Errorf("%s is invalid: delete it, and restart the node's mounts pod", c.currentPath())
	}
	return int(number), nil
}

// Lead is the role of the supervisor that has most recently made its generation current.
type Lead struct {
	file *os.File
	path string
}

// Lead makes a generation current, and displaces the previous leader.
func (c Class) Lead(number int) (*Lead, error) {
	f, err := os.CreateTemp(c.Dir, ".current-*")
	if err != nil {
		return nil, err
	}
	_, err = fmt.Fprintln(f, number)
	if err = cmp.Or(err, f.Sync(), unix.Flock(int(f.Fd()), unix.LOCK_EX)); err == nil {
		err = os.Rename(f.Name(), c.currentPath())
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	return &Lead{f, c.currentPath()}, nil
}

// Displaced reports whether another supervisor has called Class.Lead since.
func (l *Lead) Displaced() bool {
	own, ownErr := l.file.Stat()
	now, err := os.Stat(l.path)
	return ownErr != nil || err != nil || !os.SameFile(own, now)
}

// Close gives up the role. The generation stays current.
func (l *Lead) Close() error { return l.file.Close() }

// HasLeader reports whether the supervisor that has last called Lead still runs.
func (c Class) HasLeader() bool {
	f, err := os.Open(c.currentPath())
	if err != nil {
		return false
	}
	defer f.Close()
	return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) == unix.EWOULDBLOCK
}

// Pin keeps a generation from being unmounted until release is called. It fails while the
// generation is being unmounted.
func (c Class) Pin(number int) (release func(), _ error) {
	return tryLock(c.Point(number)+".pin", unix.LOCK_SH)
}

// ExcludePins fails if a generation is pinned. Otherwise Pin fails until release is called.
func (c Class) ExcludePins(number int) (release func(), _ error) {
	return tryLock(c.Point(number)+".pin", unix.LOCK_EX)
}

// Lock excludes other supervisors, including those of release 0.3.0, from changing a generation.
func (c Class) Lock(number int) (release func(), _ error) {
	return tryLock(c.Point(number)+".lock", unix.LOCK_EX)
}

// LockTable excludes other supervisors from adding or removing generations.
func (c Class) LockTable() (release func(), _ error) {
	return tryLock(c.Point(0)+".table", unix.LOCK_EX)
}

// ErrLocked is the error of a lock or pin that conflicts with another.
var ErrLocked = errors.New("another pod is using or changing the mount")

func tryLock(path string, how int) (release func(), _ error) {
	f, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err = unix.Flock(int(f.Fd()), how|unix.LOCK_NB); err == unix.EWOULDBLOCK {
		err = ErrLocked
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() { _ = f.Close() }, nil
}
