package fuse

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/twogen"
)

const (
	// maxShownDirs bounds the directories of each shard and generation of workDirs.
	maxShownDirs = 4096
	// maxNamedCopies bounds the named copies of each shard and generation of workDirs. A thread
	// makes one at a time, and the rest have been moved into place.
	maxNamedCopies = 1024
)

// workDirs recognizes the work directories of overlayfs. It prepares files there with the
// capabilities of the process that mounted it, which neither the request nor /proc shows.
//
// A work directory has mode 000. If the kernel has never been shown another mode, only a
// capability can have let a request through, and the rechecker has nothing to repeat.
type workDirs struct {
	shards [inoTableShards]struct {
		sync.Mutex
		sealed twogen.Map[cfs.Ino, bool] // false if the kernel may have a mode other than 000
		named  twogen.Map[cfs.Ino, namedCopy]
	}
	// copies are the unnamed files in work directories. A copy-up sets the mode and the extended
	// attributes of one before its owner, and expects that to keep set-ID bits and capabilities.
	copies inoTable
	// inUse is set once overlayfs has read one of its attributes, as it does for each inode.
	inUse atomic.Bool
}

// namedCopy is a copy that has a name in a work directory. overlayfs makes those for special files,
// and for all files if the kernel's FUSE lacks O_TMPFILE.
//
// Unlike an unnamed file, it can be reached by other callers and leave through other mounts. A user
// could prepare a set-user-ID file in this way and wait for root to change its owner. So it counts
// as a copy only for its creator, and only while it has its first name.
type namedCopy struct {
	entry    entryKey
	tid, uid uint32
}

// shown records the mode of a directory in a reply. stored is set if the kernel cannot discard
// the reply.
func (w *workDirs) shown(a *cfs.Attr, stored bool) {
	s := &w.shards[a.Ino%inoTableShards]
	s.Lock()
	defer s.Unlock()
	sealed, known := s.sealed.Peek(a.Ino)
	s.sealed.Put(a.Ino, a.Mode&0o777 == 0 && (sealed || !known || stored), maxShownDirs)
}

// has reports whether a directory admits only callers with a capability.
func (w *workDirs) has(dir cfs.Ino) bool {
	s := &w.shards[dir%inoTableShards]
	s.Lock()
	defer s.Unlock()
	sealed, _ := s.sealed.Peek(dir)
	return sealed
}

// created records a new inode if it looks like a copy: overlayfs creates one without permissions,
// under a name that starts with "#".
func (w *workDirs) created(r *request, name string, a *cfs.Attr) {
	if a.IsDir() || a.Mode&cfs.ModePerm != 0 || !strings.HasPrefix(name, "#") || !w.has(r.node) {
		return
	}
	s := &w.shards[a.Ino%inoTableShards]
	s.Lock()
	defer s.Unlock()
	s.named.Put(a.Ino, namedCopy{entryKey{r.node, name}, r.pid, r.cred.UID}, maxNamedCopies)
}

// copyEntry returns the entry under which the caller has created the request's inode as a copy.
func (w *workDirs) copyEntry(r *request) (entryKey, bool) {
	s := &w.shards[r.node%inoTableShards]
	s.Lock()
	defer s.Unlock()
	c, ok := s.named.Peek(r.node)
	// With an ID map, only a request that creates an inode has a user.
	return c.entry, ok && c.tid == r.pid && (c.uid == r.cred.UID || r.fs.idmap && r.pid != 0)
}

// isCopy reports whether the request's inode is being copied up.
func (fs *fileSystem) isCopy(r *request) (bool, error) {
	if _, unnamed := fs.workDirs.copies.get(r.node); unnamed {
		return true, nil
	}
	k, ok := fs.workDirs.copyEntry(r)
	if !ok {
		return false, nil
	}
	a, err := fs.namespace.Lookup(r, k.dir, k.name)
	if kind := cfs.KindOf(err); kind == cfs.NotFound || kind == cfs.Stale {
		return false, nil
	}
	return err == nil && a.Ino == r.node, err
}

// noteXattr records that an extended attribute is being read.
func (w *workDirs) noteXattr(name string) {
	if strings.HasPrefix(name, "trusted.overlay.") || strings.HasPrefix(name, "user.overlay.") {
		w.inUse.Store(true)
	}
}

// withModeRefresh calls setACL, and gives the kernel the new mode before the reply. overlayfs
// copies the mode at that point without asking, and checks all later access against its copy.
func (fs *fileSystem) withModeRefresh(r *request, setACL func() error) error {
	if !fs.workDirs.inUse.Load() {
		return setACL()
	}
	before, _ := fs.inodes.GetAttr(r, r.node)
	if err := setACL(); err != nil {
		return err
	}
	if after, err := fs.inodes.GetAttr(r, r.node); err != nil || after.Mode != before.Mode {
		if err := fs.caches.flusher.Refresh(uint64(r.node)); err != nil {
			fs.log.Warn("an overlayfs may go on using a file's old mode", "ino", uint64(r.node), "err", err)
		}
	}
	return nil
}

// withoutSetgid returns mask, and updates want, so that a change also clears set-group-ID. The
// groups in a request of overlayfs are not those of its caller.
func (fs *fileSystem) withoutSetgid(r *request, mask cfs.SetMask, want *cfs.Attr) (cfs.SetMask, error) {
	a, err := fs.inodes.GetAttr(r, r.node)
	if err != nil || !a.IsRegular() || a.Mode&cfs.ModeSetgid == 0 {
		return mask, err
	}
	want.Mode = a.Mode & cfs.ModePerm &^ cfs.ModeSetgid
	return mask | cfs.SetMode, nil
}

// overlayKillsPriv reports whether a SETATTR has to clear set-ID bits although it does not say so.
//
// The kernel asks for that by the capabilities in effect, and overlayfs acts with those of the
// process that mounted it. If its caller lacks CAP_FSETID, the only sign of a write is an empty
// SETATTR before it. A truncation has no sign, so it counts only if /proc shows the caller.
func (fs *fileSystem) overlayKillsPriv(r *request, mask cfs.SetMask) (bool, error) {
	if r.cred.UID != 0 && !fs.idmap || mask != 0 && mask&(cfs.SetSize|cfs.SetKillPriv) != cfs.SetSize {
		return false, nil
	}
	if setID, err := fs.HasSetID(r, r.node); err != nil || !setID {
		return false, err
	}
	lacks, known := r.callerLacksFsetid()
	return lacks || !known && mask == 0, nil
}

// overlayKillsSetgid reports whether an ACL has to clear set-group-ID although the request does not
// say so. overlayfs asks for that in a way that FUSE does not pass on.
func (fs *fileSystem) overlayKillsSetgid(r *request) bool {
	a, err := fs.inodes.GetAttr(r, r.node)
	if err != nil || !a.IsRegular() || a.Mode&cfs.ModeSetgid == 0 {
		return false
	}
	if isCopy, _ := fs.isCopy(r); isCopy { // If in doubt, the bit is cleared.
		return false
	}
	status, _ := statusOf(r.pid, "status")
	_, gid := fs.owners.show(a.UID, a.GID)
	own := strings.Fields(string(statusField(status, "Gid"))) // The last is for file access.
	member := len(own) > 0 && own[len(own)-1] == strconv.Itoa(int(gid)) || slices.Contains(parseGroups(status), gid)
	lacks, known := r.callerLacksFsetid()
	return !member && (lacks || !known)
}

// callerLacksFsetid reports whether the calling thread lacks CAP_FSETID, whichever credentials the
// request has.
func (r *request) callerLacksFsetid() (lacks, known bool) {
	status, _ := statusOf(r.pid, "status")
	caps, err := strconv.ParseUint(string(statusField(status, "CapEff")), 16, 64)
	if err != nil {
		return false, false
	}
	ours, _ := inOurUserNamespace(r.pid)
	return !ours || caps&(1<<unix.CAP_FSETID) == 0, true
}
