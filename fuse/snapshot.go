package fuse

import (
	"context"
	"errors"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const (
	// snapshotTTL is how long the kernel may cache a snapshot's attributes and entries. It matters
	// only if the daemon stops, because the end of the lease invalidates them.
	snapshotTTL = 24 * time.Hour
	// watchSnapshotEvery is the interval between checks of the lease.
	watchSnapshotEvery = 100 * time.Millisecond

	// capSnapshot marks a connection with snapshotTTL. The kernel ignores this capability in a reply,
	// and a daemon that does not negotiate it refuses to take the mount over.
	capSnapshot = gofuse.CAP_NO_OPENDIR_SUPPORT
	capLocks    = gofuse.CAP_POSIX_LOCKS | gofuse.CAP_FLOCK_LOCKS
)

// snapshotCaches lets the kernel cache a mounted snapshot for as long as the client has its lease.
//
// It knows which inodes the kernel has, and invalidates their attributes when the lease expires.
// The kernel checks those before it resolves a name, opens a file or reads one, so entries and
// pages can stay. If the snapshot is deleted or access is revoked, the pages go too, for the sake
// of mappings.
type snapshotCaches struct {
	fs     *fileSystem
	lease  *client.SnapshotLease
	inodes inoShards[kernelInode]
	// readers is nil if the kernel sends OPEN requests.
	readers *readers
}

// kernelInode is an inode that the kernel may have.
type kernelInode struct {
	lookups  int64 // as counted by FORGET
	dir      bool
	attrs    bool // it may have valid attributes
	pages    bool
	lifelong bool // an earlier daemon may have counted lookups too
}

// cachesSnapshot reports whether a new mount of a leased snapshot would get snapshotTTL.
func (s *Server) cachesSnapshot(cfg *Config) bool {
	return s.fs.snapshotLease != nil && !cfg.Strict && cfg.Client.MayCache()
}

// skipsOpens reports whether the kernel of a new mount would open files by itself. It then also
// handles locks, and must refuse writers. Passthrough and streams are chosen for each handle.
func (s *Server) skipsOpens(cfg *Config) bool {
	return s.cachesSnapshot(cfg) && cfg.Cache == nil && !cfg.Stream
}

func newSnapshotCaches(fs *fileSystem, lease *client.SnapshotLease, skipOpens bool) *snapshotCaches {
	s := &snapshotCaches{fs: fs, lease: lease}
	if skipOpens {
		s.readers = &readers{fs: fs, open: map[cfs.Ino]*reader{}}
	}
	return s
}

// skipsOpens reports whether READ requests come without a handle. s may be nil.
func (s *snapshotCaches) skipsOpens() bool { return s != nil && s.readers != nil }

// update changes the record of an inode, and drops it if the kernel does not have the inode.
func (s *snapshotCaches) update(i cfs.Ino, change func(*kernelInode)) {
	shard := s.inodes.lock(i)
	defer shard.Unlock()
	k := shard.value[i]
	if change(&k); k.lookups > 0 || k.lifelong {
		shard.value[i] = k
	} else {
		delete(shard.value, i)
	}
}

// count records that the kernel gets an entry for an inode (1), or forgets some. s may be nil.
func (s *snapshotCaches) count(i cfs.Ino, lookups int64) {
	if s != nil {
		s.update(i, func(k *kernelInode) { k.lookups += lookups })
	}
}

// attrTTL returns how long the kernel may cache attributes.
func (s *snapshotCaches) attrTTL(a *cfs.Attr) time.Duration {
	// Record them before the check of the lease, so that its end finds them.
	s.update(a.Ino, func(k *kernelInode) {
		k.dir, k.attrs, k.pages, k.lifelong = a.IsDir(), true, a.IsRegular(), k.lifelong || k.lookups == 0
	})
	if s.lease.State() != client.SnapshotValid {
		return 0
	}
	return snapshotTTL
}

// watch invalidates the kernel's caches whenever the lease is not valid, until done is closed.
// inherited is set if an earlier daemon has served the mount.
func (s *snapshotCaches) watch(done <-chan struct{}, inherited bool) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	if inherited {
		wg.Go(func() { s.adoptAll(ctx) })
	}
	tick := time.NewTicker(watchSnapshotEvery)
	defer tick.Stop()
	for swept, at := client.SnapshotValid, (time.Time{}); ; {
		select {
		case <-done:
			s.readers.closeIdle(0)
			return
		case <-tick.C:
		}
		s.readers.closeIdle(readerIdle)
		// Later sweeps find the inodes whose replies were in flight.
		if state := s.lease.State(); state != swept || time.Since(at) > time.Second {
			s.sweep(state)
			swept, at = state, time.Now()
		}
	}
}

// sweep invalidates what the kernel may not keep in a state, until the lease is valid again.
// Directories come first, because they guard all paths.
func (s *snapshotCaches) sweep(state client.SnapshotState) {
	if state == client.SnapshotValid {
		return
	}
	s.invalidate(-1, func(k kernelInode) bool { return k.attrs && k.dir })
	s.invalidate(-1, func(k kernelInode) bool { return k.attrs })
	if state == client.SnapshotRefused {
		s.invalidate(0, func(k kernelInode) bool { return k.pages })
	}
}

// invalidate drops the attributes of the selected inodes, and their pages unless off is negative.
func (s *snapshotCaches) invalidate(off int64, selected func(kernelInode) bool) {
	for at := range s.inodes {
		var inodes []cfs.Ino
		shard := s.inodes.lock(cfs.Ino(at))
		for i, k := range shard.value {
			if selected(k) {
				inodes = append(inodes, i)
			}
		}
		shard.Unlock()
		for _, i := range inodes {
			if s.lease.State() == client.SnapshotValid {
				return
			}
			// A reply after this marks the inode again, and the kernel discards one that is in flight.
			s.update(i, func(k *kernelInode) { k.attrs, k.pages = false, k.pages && off < 0 })
			err := s.fs.kernel.InvalidateInode(i, off, 0)
			if s.fs.caches.tell(tellInode, err); err != nil { // Its first reply may be in flight.
				s.update(i, func(k *kernelInode) { k.attrs, k.pages = true, !k.dir })
			}
		}
	}
}

// adoptAll finds the inodes that the kernel has from an earlier daemon, and invalidates their
// attributes. It lists only the directories that the kernel has.
func (s *snapshotCaches) adoptAll(ctx context.Context) {
	s.adopt(cfs.RootIno, true)
	for dirs := []cfs.Ino{cfs.RootIno}; len(dirs) > 0 && ctx.Err() == nil; {
		last := len(dirs) - 1
		var found []cfs.Ino
		err := s.fs.inodes.OpenDir(dirs[last]).Read(ctx, 0, false, func(e cfs.Dirent, _ uint64) bool {
			if isDir := e.Mode&cfs.ModeType == cfs.ModeDir; s.adopt(e.Ino, isDir) && isDir {
				found = append(found, e.Ino)
			}
			return true
		})
		if err == nil {
			dirs = append(dirs[:last], found...)
			continue
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// adopt records an inode if the kernel has it, and reports whether it does.
func (s *snapshotCaches) adopt(i cfs.Ino, isDir bool) bool {
	if errors.Is(s.fs.kernel.InvalidateInode(i, -1, 0), unix.ENOENT) {
		return false
	}
	s.update(i, func(k *kernelInode) { k.dir, k.pages, k.lifelong = isDir, !isDir, true })
	return true
}
