package driver

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/mountinfo"
)

// volumeIndex remembers which of the cluster's volumes each published directory is in, because the
// cluster may be down when its pod ends. After a restart, kubelet's requests for statistics fill it
// again.
type volumeIndex struct {
	mu  sync.Mutex
	ids map[publishedDir]uint64
}

type publishedDir struct{ dev, root string }

// learn looks up the volume of a bind mount. It may wait for the cluster.
func (x *volumeIndex) learn(m mountinfo.Mount) {
	var value [8]byte
	if n, err := unix.Getxattr(m.Point, mountctl.VolumeXattr, value[:]); err == nil && n == len(value) {
		x.set(m, binary.NativeEndian.Uint64(value[:]))
	}
}

func (x *volumeIndex) set(m mountinfo.Mount, volume uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ids == nil {
		x.ids = map[publishedDir]uint64{}
	}
	x.ids[publishedDir{m.Dev, m.Root}] = volume
}

// prune forgets the directories that are no longer mounted.
func (x *volumeIndex) prune() {
	x.mu.Lock()
	defer x.mu.Unlock()
	table, _ := mountinfo.Read() // Forgetting too much only makes pods wait.
	mounted := map[publishedDir]bool{}
	for _, m := range table {
		mounted[publishedDir{m.Dev, m.Root}] = true
	}
	maps.DeleteFunc(x.ids, func(dir publishedDir, _ uint64) bool { return !mounted[dir] })
}

// mayInclude reports whether a bind mount may show files of any of the volumes. Volumes nest, so it
// rules out only those of other published directories that are not below its own.
func (x *volumeIndex) mayInclude(m mountinfo.Mount, volumes []uint64) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	own, known := x.ids[publishedDir{m.Dev, m.Root}]
	foreign := map[uint64]bool{}
	for dir, id := range x.ids {
		below := strings.HasPrefix(dir.root+"/", strings.TrimSuffix(m.Root, "/")+"/")
		if known && dir.dev == m.Dev && id != own && !below {
			foreign[id] = true
		}
	}
	return slices.ContainsFunc(volumes, func(id uint64) bool { return !foreign[id] })
}
