package fuse

import (
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/perm"
)

// privVersions counts the events after which a file may have a set-ID bit or a capability: recalls,
// and changes through this mount. Inodes share counters, and a collision costs one more check.
type privVersions [1024]atomic.Uint64

func (v *privVersions) of(ino cfs.Ino) *atomic.Uint64 { return &v[uint64(ino)%uint64(len(v))] }

func (v *privVersions) invalidate(ino cfs.Ino) { v.of(ino).Add(1) }

func (v *privVersions) invalidateAll() {
	for i := range v {
		v[i].Add(1)
	}
}

// noPrivs records that writes through a handle have no privileges to clear. Like the kernel's copy
// of the attributes, it is valid until the lease's TTL ends or the inode is invalidated.
type noPrivs struct {
	version uint64
	expires time.Time
}

// clearPrivs clears the set-ID bits and the capabilities that a write removes.
func (h *openFile) clearPrivs(r *request, fs *fileSystem, in *gofuse.WriteIn) error {
	setID := in.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0
	capability := h.mode != kernel.IOCached // For a cached write, the kernel removes it.
	if !setID && !capability {
		return nil
	}
	version := fs.caches.privs.of(h.ino).Load() // before the lease, so that no recall is missed
	if p := h.noPrivs.Load(); p != nil && p.version == version && r.start.Before(p.expires) {
		return nil
	}
	a, lease := fs.LeasedAttr(h.ino)
	noSetID := lease.TTL > 0 && !perm.HasSetID(a.Mode)
	if setID && !noSetID {
		if err := fs.killPriv(r, &in.InHeader, h.ino); err != nil {
			return err
		}
	}
	if capability {
		if err := fs.dropCapability(r, h.ino); err != nil {
			return err
		}
	}
	if noSetID {
		h.noPrivs.Store(&noPrivs{version, r.start.Add(lease.TTL)})
	}
	return nil
}
