package fuse

import (
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/twogen"
)

// maxShownDirs bounds the directories of each shard and generation of workDirs.
const maxShownDirs = 4096

// workDirs recognizes the work directories of overlayfs. It prepares files there with the
// capabilities of the process that mounted it, which neither the request nor /proc shows.
//
// A work directory has mode 000. If the kernel has never been shown another mode, only a
// capability can have let a request through, and the rechecker has nothing to repeat.
type workDirs struct {
	shards [inoTableShards]struct {
		sync.Mutex
		sealed twogen.Map[cfs.Ino, bool] // false if the kernel may have a mode other than 000
	}
	// copies are the unnamed files in work directories. A copy-up sets the mode and the extended
	// attributes of one before its owner, and expects that to keep set-ID bits and capabilities.
	copies inoTable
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

// isCopy reports whether a file is being copied up.
func (w *workDirs) isCopy(ino cfs.Ino) bool {
	_, ok := w.copies.get(ino)
	return ok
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
	status, _ := statusOf(r.pid, "status")
	caps, err := strconv.ParseUint(string(statusField(status, "CapEff")), 16, 64)
	if err != nil {
		return mask == 0, nil
	}
	ours, _ := inOurUserNamespace(r.pid)
	return !ours || caps&(1<<unix.CAP_FSETID) == 0, nil
}
