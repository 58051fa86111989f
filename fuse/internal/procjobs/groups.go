package procjobs

import (
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/top"
)

// The layout of a loss.Instance, below loss.BatchJob. A successor compares the values, so it must
// not change.
const (
	// The low bits are the inode number of the group's directory, which the kernel does not reuse.
	inodeBits = 48
	// The next bits are the number of its hierarchy.
	hierarchyMask = 1<<12 - 1
	// byName is set for a batch job whose directory is out of reach. The low bits then hash its path.
	byName loss.Instance = 1 << 62
)

// Instance implements fusehost.Jobs.
func (h *Host) Instance(g top.JobGroup) (instance loss.Instance) {
	if dir, ok := h.hierarchies.get()[g.Hierarchy].directory(g.Path); ok {
		instance = instanceAt(dir, g.Hierarchy)
	}
	switch {
	case !g.Batch:
		return instance
	case instance == 0:
		return loss.BatchJob | byName | loss.Instance(crc32.ChecksumIEEE([]byte(g.Path)))
	}
	return loss.BatchJob | instance
}

// instanceAt returns the instance of the group in a directory, or 0 if there is none.
func instanceAt(dir string, hierarchy int) loss.Instance {
	var st unix.Stat_t
	if unix.Stat(dir, &st) != nil {
		return 0
	}
	return loss.Instance(hierarchy&hierarchyMask)<<inodeBits | loss.Instance(st.Ino&(1<<inodeBits-1))
}

// Find returns the directory of an instance, or "" if its group has been removed or is out of
// reach. It tries guess before it searches the hierarchy.
func (h *Host) Find(instance loss.Instance, guess string) (dir string) {
	instance &^= loss.BatchJob
	hierarchy := int(instance>>inodeBits) & hierarchyMask
	point := h.hierarchies.get()[hierarchy].point
	if instance == 0 || instance&byName != 0 || point == "" {
		return ""
	}
	if guess != "" && instanceAt(guess, hierarchy) == instance {
		return guess
	}
	// A group that is removed during the search is skipped.
	_ = filepath.WalkDir(point, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && instanceAt(path, hierarchy) == instance {
			dir = path
			return filepath.SkipAll
		}
		return nil
	})
	return dir
}

// PathOf returns the path that /proc/TID/cgroup shows for a result of Find.
func (h *Host) PathOf(instance loss.Instance, dir string) string {
	mounted := h.hierarchies.get()[int(instance>>inodeBits)&hierarchyMask]
	below, _ := filepath.Rel(mounted.anchorDir, dir) // Both are absolute.
	return strings.TrimSuffix(mounted.anchor, "/") + "/" + below
}

// hierarchy is a mounted hierarchy of control groups. The zero value is one that is not mounted.
type hierarchy struct {
	point string
	// The group with the path anchor, as /proc/TID/cgroup shows it, is in the directory anchorDir.
	anchor, anchorDir string
}

// directory returns the directory of a group, and reports whether the mount includes it.
func (h hierarchy) directory(path string) (string, bool) {
	below, ok := strings.CutPrefix(path+"/", strings.TrimSuffix(h.anchor, "/")+"/")
	dir := filepath.Join(h.anchorDir, below)
	// A path above the daemon's namespace starts with "..", which may lead out of the mount.
	return dir, ok && h.point != "" && strings.HasPrefix(dir+"/", h.point+"/")
}

// hierarchies has the mounted hierarchies by their numbers. It reads them when they are first
// needed.
type hierarchies struct {
	once     sync.Once
	byNumber map[int]hierarchy
}

func (hs *hierarchies) get() map[int]hierarchy {
	hs.once.Do(func() {
		// Without these files, every instance is unknown.
		own, _ := os.ReadFile("/proc/self/cgroup")
		mounts, _ := mountinfo.Read()
		hs.byNumber = findHierarchies(string(own), mounts)
	})
	return hs.byNumber
}

// findHierarchies matches the lines of the daemon's own /proc/self/cgroup with mounts.
func findHierarchies(own string, mounts []mountinfo.Mount) map[int]hierarchy {
	found := map[int]hierarchy{}
	for line := range strings.Lines(own) {
		text, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		controllers, ownPath, _ := strings.Cut(rest, ":")
		first, _, _ := strings.Cut(controllers, ",")
		number, _ := strconv.Atoi(text)
		at := slices.IndexFunc(mounts, func(m mountinfo.Mount) bool {
			if number == 0 {
				return m.Type == "cgroup2"
			}
			return m.Type == "cgroup" && slices.Contains(strings.Split(m.SuperOptions, ","), first)
		})
		if at >= 0 {
			found[number] = anchor(mounts[at], ownPath)
		}
	}
	return found
}

// anchor relates a mount to the paths that the daemon sees. ownPath is that of its own group.
func anchor(m mountinfo.Mount, ownPath string) hierarchy {
	levels := strings.Count(m.Root, "/..")
	if levels == 0 {
		return hierarchy{m.Point, m.Root, m.Point}
	}
	// The mount is older than the daemon's namespace, whose root is that many levels below it. Only
	// the daemon's own group shows which directory that is.
	candidates, _ := filepath.Glob(m.Point + strings.Repeat("/*", levels)) // The pattern is valid.
	for _, root := range candidates {
		members, _ := os.ReadFile(filepath.Join(root, ownPath, "cgroup.procs"))
		if slices.Contains(strings.Fields(string(members)), strconv.Itoa(os.Getpid())) {
			return hierarchy{m.Point, "/", root}
		}
	}
	return hierarchy{}
}
