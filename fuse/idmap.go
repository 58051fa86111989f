package fuse

import "github.com/claudefs/claudefs/cfs"

// With Options.IDMap, only the requests that create an inode name their caller, by IDs that the
// mount's ID map has translated. The credentials in /proc are not translated, and a request does
// not say through which mount it has come, so the daemon ignores them. The kernel still checks
// permissions. A check of the daemon's own treats an unknown caller as unprivileged, and as neither
// an owner nor a member of any group.

const (
	// unknownID is FUSE_INVALID_UIDGID, the user and group of a request without a caller. No process
	// or file can have it.
	unknownID = ^uint32(0)
	// overflowID stands for unknownID in commands, and so in the change journal. Linux shows an ID
	// without a mapping as this one.
	overflowID = 65534
)

// storedID returns the ID under which a caller's commands are recorded.
func storedID(id uint32) uint32 {
	if id == unknownID {
		return overflowID
	}
	return id
}

// credThread returns the thread whose credentials in /proc are the caller's, or 0 if there is none.
func (r *request) credThread() uint32 {
	if r.fs.idmap {
		return 0
	}
	return r.pid
}

// shownOwners holds the owner of each inode that the kernel was last given. It replaces the
// rechecker's comparison of the owner with the caller.
type shownOwners struct{ table inoTable }

func (s *shownOwners) record(ino cfs.Ino, uid uint32) { s.table.swap(ino, uint64(uid)) }

// check refuses a request that the kernel has allowed by a previous owner of the inode. If the
// system call has a path, the kernel looks it up again and repeats its check.
func (s *shownOwners) check(r *request, owner uint32) error {
	if shown, known := s.table.get(r.node); !known || shown == uint64(owner) {
		return nil
	}
	r.nodeExists = true
	return cfs.Errorf("check the owner", cfs.Stale, "the kernel has used an old owner")
}

// showOwner returns the owner and group that the kernel is given for an inode.
func (fs *fileSystem) showOwner(a *cfs.Attr) (uid, gid uint32) {
	if uid, gid = fs.owners.show(a.UID, a.GID); fs.idmap {
		fs.rechecker.owners.record(a.Ino, uid)
	}
	return uid, gid
}
