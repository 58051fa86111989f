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
	if loses, err := fs.losesSetID(r, h, ino); !loses {
		return err
	}
	return fs.killPriv(r, h, ino)
}

// losesSetID reports whether a file has a set-ID bit and the caller lacks CAP_FSETID.
func (fs *fileSystem) losesSetID(r *request, h *gofuse.InHeader, ino cfs.Ino) (bool, error) {
	setID, err := fs.HasSetID(r, ino)
	return err == nil && setID && !r.hasFsetid(h.Uid), err
}

// withKillFlag returns the mask that a SETATTR would have with HANDLE_KILLPRIV_V2.
//
// Without that capability the kernel clears set-ID bits by setting the mode on behalf of the
// caller, who need not own the file. It always leaves set-group-ID without group execute.
func (fs *fileSystem) withKillFlag(r *request, h *gofuse.InHeader, mask cfs.SetMask, mode uint32) (cfs.SetMask, error) {
	if !fs.noKillFlags || mask&(cfs.SetMode|cfs.SetSize) == 0 {
		return mask, nil
	}
	if mask&cfs.SetMode == 0 {
		loses, err := fs.losesSetID(r, h, r.node)
		if loses {
			mask |= cfs.SetKillPriv
		}
		return mask, err
	}
	a, err := fs.inodes.GetAttr(r, r.node)
	if err != nil || a.IsDir() || !onlyClearsSetID(a.Mode&cfs.ModePerm, mode) {
		return mask, err
	}
	// A mode alone may be a real chmod, which must not remove capabilities.
	if mask == cfs.SetMode && fs.rechecker.checkOwner(r) == nil {
		return mask, nil
	}
	mask &^= cfs.SetMode
	if perm.HasSetID(a.Mode) { // Another mount may have cleared the bits first.
		mask |= cfs.SetKillPriv
	}
	return mask, nil
}

// onlyClearsSetID reports whether the kernel can have derived a mode from the current one by
// clearing set-ID bits.
func onlyClearsSetID(current, mode uint32) bool {
	return mode == perm.ClearSetID(mode, true) &&
		perm.ClearSetID(mode, false) == perm.ClearSetID(current, false) &&
		(mode == perm.ClearSetID(current, true) || !perm.HasSetID(current))
}

// withSetIDRules returns mask, and updates want, so that a SETATTR clears the set-ID bits and the
// capabilities that it would clear on a local disk. owned is set for a change of owner.
func (fs *fileSystem) withSetIDRules(r *request, h *gofuse.InHeader, mask cfs.SetMask, want *cfs.Attr, owned bool) (cfs.SetMask, error) {
	isCopy, err := fs.isCopy(r)
	if err != nil {
		return mask, err
	}
	if isCopy && owned {
		return mask &^ cfs.SetKillPriv, nil
	}
	var kills bool
	if !isCopy && !owned {
		kills, err = fs.overlayKillsPriv(r, mask)
	}
	if kills {
		mask, err = fs.withoutSetgid(r, mask, want)
	}
	if err != nil || !owned && !kills && mask&cfs.SetKillPriv == 0 {
		return mask, err
	}
	return fs.withKillPriv(r, h, r.node, mask, want)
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
	flagged := in.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0
	setID := flagged || fs.noKillFlags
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
		kill := fs.killPrivUnlessCapable
		if flagged {
			kill = fs.killPriv
		}
		if err := kill(r, &in.InHeader, h.ino); err != nil {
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
