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
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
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
// It invalidates the attributes of the inodes that the kernel has when the lease expires.
// The kernel checks those before it resolves a name, opens a file or reads one, so entries and
// pages can stay. If the snapshot is deleted or access is revoked, the pages go too, for the sake
// of mappings.
type snapshotCaches struct {
	fs    *fileSystem
	lease *client.SnapshotLease
	// readers is nil if the kernel sends OPEN requests.
	readers *readers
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

// count records that the kernel gets an entry for an inode (1), or forgets some. s may be nil.
func (s *snapshotCaches) count(i cfs.Ino, lookups int64) {
	if s != nil {
		s.fs.caches.record(i, func(n *kernelcache.Record) { n.CountLookups(lookups) })
	}
}

// attrTTL returns how long the kernel may cache attributes.
func (s *snapshotCaches) attrTTL(a *cfs.Attr) time.Duration {
	s.fs.caches.record(a.Ino, func(n *kernelcache.Record) { n.GrantSnapshot(a) })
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
	s.invalidate(-1, func(k kernelcache.SnapshotState) bool { return k.Attrs && k.Dir })
	s.invalidate(-1, func(k kernelcache.SnapshotState) bool { return k.Attrs })
	if state == client.SnapshotRefused {
		s.invalidate(0, func(k kernelcache.SnapshotState) bool { return k.Pages })
	}
}

// invalidate drops the attributes of the selected inodes, and their pages unless off is negative.
func (s *snapshotCaches) invalidate(off int64, selected func(kernelcache.SnapshotState) bool) {
	k := s.fs.caches
	for i := range k.table.InSnapshot(selected) {
		if s.lease.State() == client.SnapshotValid {
			return
		}
		k.record(i, func(n *kernelcache.Record) { n.BeginSnapshotSweep(off >= 0) })
		err := s.fs.kernel.InvalidateInode(i, off, 0)
		k.tell(tellInode, err)
		if err != nil {
			k.record(i, (*kernelcache.Record).FailSnapshotSweep)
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
	s.fs.caches.record(i, func(n *kernelcache.Record) { n.AdoptSnapshot(isDir) })
	return true
}
