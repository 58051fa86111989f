package handover

import (
	"context"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
	"github.com/claudefs/claudefs/internal/loss"
)

// Losses is what a daemon has lost by its exit.
type Losses struct {
	// LostInodes are the inodes that have lost changes.
	LostInodes []cfs.Ino
	// Mappable are the other files that may have lost stores through a mapping.
	Mappable []cfs.Ino
	// Unknown is set if it may have lost changes that it did not record.
	Unknown bool
}

// IsEmpty reports whether the log has nothing that a new mount would have to know.
func (s *Snapshot) IsEmpty() bool {
	matters := func(e loss.Entry) bool { return e.Scope != loss.ScopeLostBy && e.Scope != loss.ScopeFreed }
	return !s.hasChanges() && !slices.ContainsFunc(s.Losses(), matters)
}

// hasChanges reports whether the daemon's exit may have lost anything, if its mount has ended too.
func (s *Snapshot) hasChanges() bool {
	isChange := func(p client.Pending) bool { return !isErrorOnly(p) }
	return slices.ContainsFunc(slices.Collect(maps.Values(s.pending(nil))), isChange) || len(s.mappers()) > 0
}

// Inherit adds the losses of a mount that has ended to the ledger of a new mount's client. If the
// daemon had uncommitted changes, it calls endSession, which must end that daemon's session.
func (s *Snapshot) Inherit(ctx context.Context, c *client.Client, endSession func()) (lost Losses, err error) {
	if !s.hasChanges() { // The new mount then has no need to wait for the old leases.
		endSession = func() {}
	}
	if _, err := s.addLosses(ctx, &lost, c, endSession); err != nil {
		return lost, err
	}
	for i, writers := range s.mappers() {
		// The kernel has dropped the dirty pages with the connection. Whether there were any is
		// unknown, so the file is listed, but stays usable for other jobs.
		c.Losses().Record(loss.Incident{Kind: loss.Names, Inodes: []cfs.Ino{i}, Writers: writers, Cause: loss.ErrEarlierProcess})
		if _, isLost := slices.BinarySearch(lost.LostInodes, i); !isLost {
			lost.Mappable = append(lost.Mappable, i)
		}
	}
	slices.Sort(lost.Mappable)
	return lost, nil
}

// mappers returns, for each file, the openers of the handles through which programs may have stored
// to a mapping.
func (s *Snapshot) mappers() map[cfs.Ino][]loss.Writer {
	if s.Committed { // The daemon has had the kernel write those pages back.
		return nil
	}
	openers, writers := s.History().Openers, map[cfs.Ino][]loss.Writer{}
	for _, r := range s.all(kindHandle) {
		if w := openers[r.ID]; r.Arg&unix.O_ACCMODE == unix.O_RDWR && w != (loss.Writer{}) && !slices.Contains(writers[r.Ino], w) {
			writers[r.Ino] = append(writers[r.Ino], w)
		}
	}
	return writers
}

// committedCommands are the sequence numbers of the commands that have taken effect, although their
// replies did not reach the daemon.
type committedCommands map[uint64]bool

// findCommitted asks the cluster for the outcome of the commands in flight. Their session must not
// have ended yet.
func (s *Snapshot) findCommitted(ctx context.Context, c *client.Client) committedCommands {
	sent := map[uint64]*bool{}
	for _, r := range s.all(kindPending) {
		if r.seq() != 0 {
			sent[r.seq()] = new(bool)
		}
	}
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for seq, tookEffect := range sent {
		g.Go(func() error {
			*tookEffect = c.TookEffect(ctx, s.Session, seq)
			return nil
		})
	}
	_ = g.Wait() // An unknown outcome counts as a loss.
	committed := committedCommands{}
	for seq, tookEffect := range sent {
		committed[seq] = *tookEffect
	}
	return committed
}

// pending returns the inodes that had uncommitted changes in the old daemon or in backing files.
func (s *Snapshot) pending(committed committedCommands) map[cfs.Ino]client.Pending {
	pending, pins := map[cfs.Ino]client.Pending{}, map[cfs.Ino]PinFlags{}
	add := func(i cfs.Ino, p client.Pending) {
		// An inode's own record may stand for an error, and others for changes.
		if old := pending[i]; old != 0 && isErrorOnly(old) != isErrorOnly(p) {
			pending[i] = (old | p) &^ client.PendingErrorOnly
		} else {
			pending[i] |= p
		}
	}
	for _, r := range s.all(kindPending) {
		if r.Mode != 0 && !committed[r.seq()] {
			add(r.Ino, client.Pending(r.Mode))
		}
	}
	for _, r := range s.all(kindPin) {
		pins[r.Ino] = PinFlags(r.Flags)
		if pins[r.Ino]&PinMappable != 0 {
			add(r.Ino, client.PendingChange)
		}
	}
	for _, r := range s.all(kindHandle) {
		if r.writes() && kernel.IOMode(r.Mode).Backed() && HandleFlags(r.Flags)&HandleLost == 0 {
			add(r.Ino, client.PendingChange|client.PendingData)
			if pins[r.Ino]&PinUnsynced != 0 {
				add(r.Ino, client.PendingUnsynced)
			}
		}
	}
	return pending
}

func isErrorOnly(p client.Pending) bool { return p&client.PendingErrorOnly != 0 }

// writers returns the known writers of each inode.
func (s *Snapshot) writers(committed committedCommands) map[cfs.Ino][]loss.Writer {
	writers := map[cfs.Ino][]loss.Writer{}
	for _, r := range s.all(kindPending) {
		// The record of an inode's own changes names no writer, and stands for the others.
		namesWriter := r.Extra != 0 || r.Mode == 0
		if namesWriter && !committed[r.seq()] && !slices.Contains(writers[r.Ino], r.writer()) {
			writers[r.Ino] = append(writers[r.Ino], r.writer())
		}
	}
	return writers
}

// addLosses fills the client's ledger with the earlier losses and the uncommitted changes, and
// returns the latter.
func (s *Snapshot) addLosses(ctx context.Context, lost *Losses, c *client.Client, endSession func()) (map[cfs.Ino]client.Pending, error) {
	committed := s.findCommitted(ctx, c)
	endSession() // The queries below would wait for its leases.
	ledger, pending, writers := c.Losses(), s.pending(committed), s.writers(committed)
	ledger.Load(s.Losses())
	lost.Unknown = !s.isComplete() && !s.Committed
	mappable := map[cfs.Ino]bool{}
	for _, r := range s.all(kindPin) {
		mappable[r.Ino] = PinFlags(r.Flags)&PinMappable != 0
	}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for i, p := range pending {
		if isErrorOnly(p) {
			continue
		}
		g.Go(func() error {
			in := loss.Incident{Writers: writers[i], Cause: loss.ErrEarlierProcess}
			a, err := c.GetAttr(ctx, i)
			if k := cfs.KindOf(err); k == cfs.Stale || k == cfs.NotFound {
				// Its create was lost, or it was open without a name. If it has no writer, it was deleted.
				if len(in.Writers) > 0 {
					ledger.Record(in)
				}
				return ctx.Err()
			}
			in.Inodes = []cfs.Ino{i}
			if p&client.PendingData != 0 || mappable[i] {
				in.Kind = loss.Data
			}
			ledger.Record(in)
			if p&client.PendingUnsynced != 0 {
				ledger.SetIncomplete(i, a.MtimeNS)
			}
			mu.Lock()
			defer mu.Unlock()
			lost.LostInodes = append(lost.LostInodes, i)
			return ctx.Err()
		})
	}
	err := g.Wait()
	slices.Sort(lost.LostInodes)
	return pending, err
}
