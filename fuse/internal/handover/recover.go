package handover

import (
	"context"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/loss"
)

const (
	// Each recovery starts a new generation of handle numbers at this bit.
	generationShift = 44
	// maxRequests bounds the requests that a recovery has in flight.
	maxRequests = 64
	// ownChangesWithin is how long after the last sign of life a change may still be the old
	// daemon's. It is half of the silence after which the cluster lets other clients change its files,
	// which leaves room for clock skew.
	ownChangesWithin = 5 * time.Second
)

// Predates reports whether the handle number fh is from before the last recovery. last is the
// highest number so far.
func Predates(fh, last uint64) bool { return fh>>generationShift < last>>generationShift }

// Recovery is the result of Snapshot.Recover.
type Recovery struct {
	*Mount
	History
	// LostHandles is the number of handles that fail.
	LostHandles int
	Losses
	// LostLocks are the inodes that have lost locks with this daemon.
	LostLocks []cfs.Ino
	// UnusedBacking has the backing IDs of the pins that were not recovered.
	UnusedBacking []int32
}

// Successor is what a recovery needs of the new daemon.
type Successor struct {
	// Client has a new session, with the old one's name and key.
	Client *client.Client
	// Cache may be nil.
	Cache *filecache.Cache
	// EndSession is called once the locks have left the old session, and must end it.
	EndSession func()
}

// Recover resumes the logged locks, finds out what was lost, and opens the logged files.
func (s *Snapshot) Recover(ctx context.Context, next Successor) (*Recovery, error) {
	r := &Recovery{History: s.History()}
	owners := s.handleOwners()
	lostOwners, err := s.reclaimLocks(ctx, next.Client, owners, r.Openers)
	if err != nil {
		return nil, err
	}
	for fh, ofHandle := range owners {
		if i := slices.IndexFunc(ofHandle, func(o lockOwner) bool { return lostOwners[o] }); i >= 0 {
			r.LockLost[fh], r.LostLocks = true, append(r.LostLocks, ofHandle[i].ino)
		}
	}
	slices.Sort(r.LostLocks)
	r.LostLocks = slices.Compact(r.LostLocks)
	pending, err := s.addLosses(ctx, &r.Losses, next.Client, next.EndSession)
	if err != nil {
		return nil, err
	}
	pinned := r.findPins(s, next.Cache)
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for i, rec := range r.listHandles(s, owners, pinned) {
		_, incomplete := next.Client.Losses().Incomplete(rec.Ino)
		if !s.isLost(rec, pending[rec.Ino]) && !r.LockLost[rec.ID] && !incomplete {
			g.Go(func() error {
				r.Handles[i].File = s.reopen(ctx, next.Client, rec, r.Openers[rec.ID])
				return ctx.Err()
			})
		}
	}
	err = g.Wait()
	for _, h := range r.Handles {
		if h.File == nil {
			r.LostHandles++
		}
	}
	return r, err
}

func (r record) writes() bool { return r.Arg&unix.O_ACCMODE != unix.O_RDONLY }

// findPins starts r.Mount with the pins whose files are unchanged and still in the cache. It
// returns their inodes.
func (r *Recovery) findPins(s *Snapshot, cache *filecache.Cache) map[cfs.Ino]bool {
	state, pinned := s.base, map[cfs.Ino]bool{}
	var files []*os.File
	for _, rec := range s.all(kindPin) {
		if _, seen := pinned[rec.Ino]; cache == nil || seen {
			continue
		}
		f, key := cache.Find(rec.Ino, rec.ID)
		if pinned[rec.Ino] = f != nil; f != nil {
			files, state.Pins = append(files, f), append(state.Pins, Pin{Key: key, BackingID: int32(rec.Arg)})
		} else {
			r.UnusedBacking = append(r.UnusedBacking, int32(rec.Arg))
		}
	}
	r.Mount = newMount(state, files)
	return pinned
}

// listHandles adds the logged handles to r.Mount, without client files. It returns their records.
func (r *Recovery) listHandles(s *Snapshot, owners map[uint64][]lockOwner, pinned map[cfs.Ino]bool) (records []record) {
	r.LastFile = (r.LastFile>>generationShift + 1) << generationShift
	r.LastDir = r.LastFile
	now := time.Now().UnixNano()
	for _, rec := range s.all(kindHandle) {
		f := File{
			Handle: rec.ID, File: ClientFile{Ino: rec.Ino}, OpenedNS: now, NamesNS: now, Flags: rec.Arg,
			Mode: kernel.IOMode(rec.Mode), Write: rec.writes(), Owners: uint32(len(owners[rec.ID])),
		}
		if f.Mode.Backed() && !pinned[rec.Ino] {
			f.Mode = kernel.IOCached // This keeps the inode from being pinned to another file.
		}
		for _, o := range owners[rec.ID] {
			r.Owners = append(r.Owners, Owner{Owner: o.owner, Flock: o.kind == cfs.LockFlock})
		}
		r.Files, records = append(r.Files, f), append(records, rec)
	}
	r.Handles = make([]struct{ File, Other *client.File }, len(records))
	return records
}

// isLost reports whether a handle has lost writes, or locks that the log does not have.
func (s *Snapshot) isLost(handle record, p client.Pending) bool {
	if !s.isComplete() {
		return handle.Marked || handle.writes() && (kernel.IOMode(handle.Mode).Backed() || !s.Committed)
	}
	// Its backing file is gone from the cache, so readers on this mount would miss its writes.
	cannotWrite := kernel.IOMode(handle.Mode).Backed() || p&client.PendingData != 0
	return HandleFlags(handle.Flags)&HandleLost != 0 || handle.writes() && cannotWrite
}

// reopen returns the client's file for a handle, or nil if the handle must fail.
func (s *Snapshot) reopen(ctx context.Context, c *client.Client, handle record, opener loss.Writer) *client.File {
	if handle.Arg&unix.O_ACCMODE == unix.O_RDWR && !s.Committed {
		// The kernel may hold dirty pages of a mapping, which must not replace another client's data.
		if a, err := c.GetAttr(ctx, handle.Ino); err != nil || a.CtimeNS > s.aliveNS+int64(ownChangesWithin) {
			return nil
		}
	}
	f, err := c.Open(ctx, handle.Ino, int(handle.Arg))
	if err != nil { // The file may have been deleted.
		return nil
	}
	f.OpenedBy(opener)
	return f
}
