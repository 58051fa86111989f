package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// room returns what the quotas of a volume and those above it leave.
func (vw *view) room(id cfs.VolumeID) cfs.Room {
	r := cfs.Room{Bytes: cfs.NoLimit, Inodes: cfs.NoLimit}
	if !vw.features().quotas {
		return r
	}
	vw.lineage(id, func(v schema.Volume) bool {
		vw.limit(&r, v.Quota, v.Bytes, v.Inodes)
		return true
	})
	return r
}

// limit lowers r to what a quota leaves. One that is over its limit on bytes leaves no inodes
// either, so that data which could not be refused stops the creation of files.
func (vw *view) limit(r *cfs.Room, q cfs.Quota, bytes, inodes uint64) {
	r.Bytes, r.Inodes = min(r.Bytes, left(q.Bytes, bytes)), min(r.Inodes, left(q.Inodes, inodes))
	if q.Bytes != 0 && bytes > q.Bytes && vw.features().policies {
		r.Inodes = 0
	}
}

func left(quota, used uint64) uint64 {
	if quota == 0 {
		return cfs.NoLimit
	}
	return quota - min(quota, used)
}

// mayCreateIn checks the quotas for a new inode. The write-back of a create, which brings its own
// inode number, is never refused. Neither is a create that the client has exempted.
func (t *tx) mayCreateIn(dir *schema.Inode, op *cfs.Op) cfs.Kind {
	if op.Ino != 0 || op.KeepSize && t.Level() >= cfs.LevelSuspension {
		return cfs.KindOK
	}
	uid, gid := op.Attr.UID, op.Attr.GID
	if t.enforced() {
		uid, gid = t.cred.UID, t.cred.GID
	}
	if dir.Mode&cfs.ModeSetgid != 0 {
		gid = dir.GID
	}
	if r := t.roomFor(dir.Volume, uid, gid); r.Inodes == 0 || op.CheckQuota && r.Bytes == 0 {
		return cfs.QuotaExceeded
	}
	return cfs.KindOK
}

// mayGrow checks the quotas for the bytes that a write has added to n.
func (t *tx) mayGrow(n *schema.Inode, op *cfs.Op) cfs.Kind {
	if op.CheckQuota && n.Stored > n.Was.Stored && n.Stored-n.Was.Stored > t.roomFor(n.Volume, n.UID, n.GID).Bytes {
		return cfs.QuotaExceeded
	}
	return cfs.KindOK
}

// mayChangeGroup checks the quotas of the group that an operation gives n to.
func (t *tx) mayChangeGroup(n *schema.Inode, op *cfs.Op) cfs.Kind {
	if !op.CheckQuota || op.Mask&cfs.SetGID == 0 || op.Attr.GID == n.GID || !t.features().policies {
		return cfs.KindOK
	}
	if r := t.ownerRoom(n.Volume, cfs.OwnerQuota{Kind: cfs.OwnerGroup, ID: op.Attr.GID}); r.Inodes == 0 || r.Bytes < n.Stored {
		return cfs.QuotaExceeded
	}
	return cfs.KindOK
}

// linkIn checks that n may get a name in the volume of dir, and relabels it if necessary. A file
// stays in the volumes that have a name of it. Its first name may be in any volume that has room.
func (t *tx) linkIn(n, dir *schema.Inode, queued bool) cfs.Kind {
	switch {
	case t.sameVolume(n.Volume, dir.Volume):
	case queued: // The directory has become a volume since the call returned.
	case n.Nlink == 0:
		if !t.fitsIn(n, dir.Volume) {
			return cfs.QuotaExceeded
		}
	case t.AnyKey(schema.LinkKey(n.Ino, dir.Ino, "")) || slices.Contains(t.linkVolumes(n, dir.Volume), dir.Volume):
		n.IsShared = true
		return cfs.KindOK
	default:
		return cfs.CrossDevice
	}
	t.moved(n, n.Volume, dir)
	return cfs.KindOK
}

// fitsIn reports whether the quotas allow moving n to a volume.
func (t *tx) fitsIn(n *schema.Inode, to cfs.VolumeID) bool {
	fits := true
	t.lineage(to, func(v schema.Volume) bool {
		fits = t.contains(v.ID, n.Volume) || left(v.Quota.Inodes, v.Inodes) > 0 && left(v.Quota.Bytes, v.Bytes) >= n.Stored
		return fits
	})
	owners := ownersOf(n.UID, n.GID)
	r := t.ownerRoom(to, owners[:]...)
	return fits && r.Inodes > 0 && r.Bytes >= n.Stored
}

// volumeStatfs limits a.Statfs to the quotas that apply to an inode. The sizes are those of the
// innermost quota, and the free space is the least that any leaves.
func (qr *querier) volumeStatfs(q *cfs.Query, a *cfs.Answer) {
	n, ok := qr.inode(q.Ino.Live())
	a.Room = cfs.Room{Bytes: cfs.NoLimit, Inodes: cfs.NoLimit}
	if !ok || !qr.features().volumes {
		return
	}
	a.Attr, a.Room = cfs.Attr{Ino: n.Ino, Gen: n.Gen, Volume: n.Volume}, qr.room(n.Volume)
	s, sized := &a.Statfs, false
	qr.lineage(n.Volume, func(v schema.Volume) bool {
		if v.Quota.Bytes != 0 && !sized {
			sized = true
			s.FreeBytes = min(s.FreeBytes, a.Room.Bytes)
			s.TotalBytes = min(v.Quota.Bytes, v.Bytes+s.FreeBytes)
		}
		if v.Quota.Inodes != 0 && s.MaxInodes == 0 {
			s.Inodes, s.MaxInodes = v.Inodes, max(1, min(v.Quota.Inodes, v.Inodes+a.Room.Inodes))
		}
		return true
	})
	if q.WithAttrs {
		a.Room = qr.roomFor(n.Volume, q.Cred.UID, q.Cred.GID)
	} else if n.IsRegular() {
		a.Room = qr.roomFor(n.Volume, n.UID, n.GID)
	}
}

// Room returns what the quotas leave in a volume. It is zero for an unknown one.
func Room(r Reader, id cfs.VolumeID) (cfs.Room, error) {
	t := inspect(r)
	if _, ok := t.Get(schema.VolumeKey(id)); !ok {
		return cfs.Room{}, t.Err()
	}
	return t.room(id), t.Err()
}
