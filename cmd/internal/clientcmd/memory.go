package clientcmd

import (
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/units"
)

// The default memory limits of a client. They shrink on a small machine, so that together they stay
// below three quarters of its memory.
const (
	// maxReadMemory bounds the stripe cache, which otherwise gets an eighth of the memory.
	maxReadMemory = 1 << 30
	// maxHeapBytes bounds the heap. Dirty data may take a quarter of it, and its garbage another.
	maxHeapBytes = 1 << 30
)

// DefaultReadMemory returns the default size of the stripe cache.
func DefaultReadMemory() units.Bytes {
	return units.Bytes(min(maxReadMemory, AvailableMemory()/8>>20<<20))
}

// HeapBytes returns the soft limit of the heap. The metadata cache of a large tree needs 256 MiB,
// and a lower limit would keep the garbage collector running.
func HeapBytes() int64 {
	have := AvailableMemory()
	return min(maxHeapBytes, max(have/4, min(256<<20, have/2)))
}

// DirtyBytes returns the limit of buffered writes.
func DirtyBytes() int64 { return max(client.MinMemoryBytes, HeapBytes()/4) }

// AvailableMemory returns the bytes of memory of the machine, or the limit of the process's cgroup.
func AvailableMemory() int64 {
	limit := int64(math.MaxInt64)
	var info syscall.Sysinfo_t
	if err := syscall.Sysinfo(&info); err == nil {
		limit = int64(info.Totalram) * int64(info.Unit)
	}
	self, err := procfs.Self()
	if err != nil {
		return limit
	}
	groups, err := self.Cgroups()
	if err != nil {
		return limit
	}
	return min(limit, groupLimit(groups, "/sys/fs/cgroup"))
}

// groupLimit returns the lowest memory limit of the cgroups and their ancestors under root.
func groupLimit(groups []procfs.Cgroup, root string) int64 {
	limit := int64(math.MaxInt64)
	for _, g := range groups {
		dir, file := root, "memory.max"
		switch {
		case len(g.Controllers) == 0: // cgroup v2
		case slices.Contains(g.Controllers, "memory"):
			dir, file = filepath.Join(root, "memory"), "memory.limit_in_bytes"
		default:
			continue
		}
		for group := path.Clean("/" + g.Path); ; group = path.Dir(group) {
			// The file may be missing, and a container cannot see its ancestors.
			text, _ := os.ReadFile(filepath.Join(dir, group, file))
			if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
				limit = min(limit, n)
			}
			if group == "/" {
				break
			}
		}
	}
	return limit
}
