package fuse

import (
	"slices"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/perm"
)

// killPriv clears the set-ID bits of a file that a caller without CAP_FSETID modifies. The client's
// cache provides the mode.
func (fs *fileSystem) killPriv(r *request, h *gofuse.InHeader, ino cfs.Ino) error {
	if setID, err := fs.HasSetID(r, ino); err != nil || !setID {
		return err
	}
	a, err := fs.inodes.GetAttr(r, ino)
	if err != nil {
		return err
	}
	var want cfs.Attr
	mask := fs.killSetgid(r, h, &a, &want)
	if mask == 0 && perm.ClearSetID(a.Mode, true) == a.Mode {
		return nil
	}
	_, err = fs.inodes.SetAttr(r, cred(h), ino, mask|cfs.SetKillPriv, want)
	return err
}

// killPrivUnlessCapable is killPriv for a request that does not say whether the caller has
// CAP_FSETID.
func (fs *fileSystem) killPrivUnlessCapable(r *request, h *gofuse.InHeader, ino cfs.Ino) error {
	a, err := fs.inodes.GetAttr(r, ino)
	if err != nil || !perm.HasSetID(a.Mode) || r.hasFsetid(h.Uid) {
		return err
	}
	return fs.killPriv(r, h, ino)
}

// killSetgid covers the case that cfs.SetKillPriv leaves out: a file without group execute loses
// set-group-ID too, unless the caller is in its group or has CAP_FSETID. In that case it stores
// the new mode in want and returns cfs.SetMode. Otherwise it returns 0.
func (fs *fileSystem) killSetgid(r *request, h *gofuse.InHeader, a, want *cfs.Attr) cfs.SetMask {
	if perm.ClearSetID(a.Mode, true) == perm.ClearSetID(a.Mode, false) {
		return 0
	}
	_, gid := fs.owners.show(a.UID, a.GID)
	if h.Gid == gid || slices.Contains(groupsOf(r.credThread()), gid) || r.hasFsetid(h.Uid) {
		return 0
	}
	want.Mode = a.Mode & cfs.ModePerm &^ cfs.ModeSetgid
	return cfs.SetMode
}

// withKillPriv returns mask, and updates want, so that a truncation or a change of owner also
// clears the set-ID bits. Directories keep theirs.
func (fs *fileSystem) withKillPriv(r *request, h *gofuse.InHeader, ino cfs.Ino, mask cfs.SetMask, want *cfs.Attr) (cfs.SetMask, error) {
	a, err := fs.inodes.GetAttr(r, ino)
	if err != nil || a.IsDir() {
		return mask, err
	}
	if mask&cfs.SetMode == 0 {
		mask |= fs.killSetgid(r, h, &a, want)
	}
	return mask | cfs.SetKillPriv, nil
}

// hasFsetid reports whether the caller has CAP_FSETID. If that is unknown, it reports whether the
// caller is root. With an ID map, user 0 may be the root of a container.
func (r *request) hasFsetid(uid uint32) bool {
	has, known := hasCapability(r.credThread(), uid, unix.CAP_FSETID)
	return has || !known && uid == 0 && !r.fs.idmap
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
	n := fs.caches.lock(h.ino)
	version := n.Privileges() // before the lease, so that no recall is missed
	n.Unlock()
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
