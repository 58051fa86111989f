package main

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
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/units"
)

// What a mount takes at most where nothing else is said. Where there is little memory it is less: at most three quarters of it together.
const (
	// maxReadMemory is for small reads that come again: an eighth of what there is.
	maxReadMemory = 1 << 30
	// maxHeapBytes is what the heap should not grow beyond. Written data may be a quarter of it, and
	// as much again is garbage before it is collected.
	maxHeapBytes = 1 << 30
)

func defaultReadMemory() units.Bytes {
	return units.Bytes(min(maxReadMemory, availableMemory()/8>>20<<20))
}

// heapBytes is not below what a mount knows of a large tree, 256 MiB, unless that is half of all: the collector would have no rest.
func heapBytes() int64 {
	have := availableMemory()
	return min(maxHeapBytes, max(have/4, min(256<<20, have/2)))
}

// requestBytes is for requests that are being served: an eighth as well.
func requestBytes() int { return int(min(int64(fuse.MaxRequestBytes()), availableMemory()/8)) }

// writtenBytes is how much written data waits in memory at most.
func writtenBytes() int64 { return max(client.MinMemoryBytes, heapBytes()/4) }

// availableMemory is how many bytes this process may use: the machine's, or what its control group is limited to.
func availableMemory() int64 {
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
