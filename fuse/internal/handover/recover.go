package handover

import (
	"context"
	"maps"
	"os"
	"slices"
	"sync"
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
	// LostInodes and LostLocks are the inodes that have lost changes and locks with this daemon.
	LostInodes, LostLocks []cfs.Ino
	// Unknown is set if the daemon may have lost changes that it did not record.
	Unknown bool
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
	r := &Recovery{History: s.History(), Unknown: !s.isComplete() && !s.Committed}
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
	next.EndSession()
	pending := s.pending()
	if err := r.addLosses(ctx, s, next.Client, pending); err != nil {
		return nil, err
	}
	pinned := r.findPins(s, next.Cache)
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for i, rec := range r.listHandles(s, owners, pinned) {
		_, incomplete := next.Client.Losses().Incomplete(rec.Ino)
		if !s.isLost(rec, pending[rec.Ino]) && !r.LockLost[rec.ID] && !incomplete {
			g.Go(func() error {
				r.Handles[i].File = s.reopen(ctx, next.Client, rec)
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

// pending returns the inodes that had changes in the old daemon or in backing files.
func (s *Snapshot) pending() map[cfs.Ino]client.Pending {
	pending, pins := map[cfs.Ino]client.Pending{}, map[cfs.Ino]PinFlags{}
	for _, r := range s.all(kindPending) {
		if r.Mode != 0 {
			pending[r.Ino] |= client.Pending(r.Mode)
		}
	}
	for _, r := range s.all(kindPin) {
		if pins[r.Ino] = PinFlags(r.Flags); pins[r.Ino]&PinMappable != 0 {
			pending[r.Ino] |= client.PendingChange
		}
	}
	for _, r := range s.all(kindHandle) {
		if r.writes() && kernel.IOMode(r.Mode).Backed() && HandleFlags(r.Flags)&HandleLost == 0 {
			if pending[r.Ino] |= client.PendingChange | client.PendingData; pins[r.Ino]&PinUnsynced != 0 {
				pending[r.Ino] |= client.PendingUnsynced
			}
		}
	}
	return pending
}

// writers returns the known writers of each inode.
func (s *Snapshot) writers() map[cfs.Ino][]loss.Writer {
	writers := map[cfs.Ino][]loss.Writer{}
	for _, r := range s.all(kindPending) {
		// The record of an inode's own changes names no writer, and stands for the others.
		if (r.Extra != 0 || r.Mode == 0) && !slices.Contains(writers[r.Ino], r.writer()) {
			writers[r.Ino] = append(writers[r.Ino], r.writer())
		}
	}
	return writers
}

// addLosses fills the client's ledger with the earlier losses and the pending changes, and drops
// the losses of deleted inodes.
func (r *Recovery) addLosses(ctx context.Context, s *Snapshot, c *client.Client, pending map[cfs.Ino]client.Pending) error {
	ledger, earlier, inodes, writers := c.Losses(), s.Losses(), maps.Clone(pending), s.writers()
	ledger.Load(earlier)
	for _, e := range earlier {
		if e.Scope == loss.ScopeInode {
			inodes[cfs.Ino(e.ID)] |= 0
		}
	}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for i, p := range inodes {
		g.Go(func() error {
			a, err := c.GetAttr(ctx, i)
			if k := cfs.KindOf(err); k == cfs.Stale || k == cfs.NotFound {
				ledger.Forget(i) // Its directory reports a lost create.
			} else if p != 0 {
				a.Ino = i
				recordLoss(ctx, c, &a, p, writers[i])
				mu.Lock()
				defer mu.Unlock()
				r.LostInodes = append(r.LostInodes, i)
			}
			return ctx.Err()
		})
	}
	err := g.Wait()
	slices.Sort(r.LostInodes)
	if r.Unknown {
		ledger.Record(loss.Incident{})
	}
	return err
}

// recordLoss enters the pending change of an inode into the client's ledger.
func recordLoss(ctx context.Context, c *client.Client, a *cfs.Attr, p client.Pending, writers []loss.Writer) {
	in := loss.Incident{Inodes: []cfs.Ino{a.Ino}, Data: !a.IsDir(), Closed: p&client.PendingOrdered != 0, Writers: writers}
	if in.Closed || p&client.PendingData != 0 { // An open file may be closed unchecked.
		in.Dirs = c.MarkerDirs(ctx, a.Ino)
		if a.IsDir() {
			in.Dirs = slices.Insert(slices.DeleteFunc(in.Dirs, func(d cfs.Ino) bool { return d == cfs.RootIno }), 0, a.Ino)
		}
	}
	c.Losses().Record(in)
	if p&client.PendingUnsynced != 0 {
		c.Losses().SetIncomplete(a.Ino, a.MtimeNS, true)
	}
}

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
	return HandleFlags(handle.Flags)&HandleLost != 0 || handle.writes() && p&client.PendingData != 0
}

// reopen returns the client's file for a handle, or nil if the handle must fail.
func (s *Snapshot) reopen(ctx context.Context, c *client.Client, handle record) *client.File {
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
	f.OpenedBy(handle.writer())
	return f
}
