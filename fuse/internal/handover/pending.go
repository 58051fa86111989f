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

// Predecessor is what a new mount needs to inherit the losses of one that has ended.
type Predecessor struct {
	// EndSession must end its daemon's session. It is called only if that had uncommitted changes.
	EndSession func()
	// IsUnmapped reports whether a writer, which had opened a file so many times for reading and
	// writing, is known to have had no shared writable mapping of it.
	IsUnmapped func(i cfs.Ino, w loss.Writer, opens int) bool
}

// Inherit adds the losses of a mount that has ended to the ledger of a new mount's client.
func (s *Snapshot) Inherit(ctx context.Context, c *client.Client, old Predecessor) (lost Losses, err error) {
	// This comes first, because processes close the files of a dead mount as they notice it.
	mappers := map[cfs.Ino][]loss.Writer{}
	for m, opens := range s.mappers() {
		if !old.IsUnmapped(m.ino, m.Writer, opens) {
			mappers[m.ino] = append(mappers[m.ino], m.Writer)
		}
	}
	if !s.hasChanges() { // The new mount then has no need to wait for the old leases.
		old.EndSession = func() {}
	}
	if _, err := s.addLosses(ctx, &lost, c, old.EndSession); err != nil {
		return lost, err
	}
	for i, writers := range mappers {
		// The kernel has dropped the dirty pages with the connection. Whether there were any is
		// unknown, so the file is listed, but stays usable for other jobs.
		in := loss.Incident{Kind: loss.Names, Inodes: []cfs.Ino{i}, Writers: writers, Cause: loss.ErrEarlierProcess}
		if a, err := c.GetAttr(ctx, i); err == nil {
			in.Volumes = []cfs.VolumeID{a.Volume}
		}
		c.Losses().Record(in)
		if _, isLost := slices.BinarySearch(lost.LostInodes, i); !isLost {
			lost.Mappable = append(lost.Mappable, i)
		}
	}
	slices.Sort(lost.Mappable)
	return lost, ctx.Err()
}

// mapper is a writer who may have mapped a file.
type mapper struct {
	loss.Writer
	ino cfs.Ino
}

// mappers counts the handles through which programs may have stored to a mapping.
func (s *Snapshot) mappers() map[mapper]int {
	if s.Committed { // The daemon has had the kernel write those pages back.
		return nil
	}
	openers, opens := s.History().Openers, map[mapper]int{}
	for _, r := range s.all(kindHandle) {
		if w := openers[r.ID]; r.Arg&unix.O_ACCMODE == unix.O_RDWR && w != (loss.Writer{}) {
			opens[mapper{w, r.Ino}]++
		}
	}
	return opens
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
	addBacked := func(i cfs.Ino, p client.Pending) {
		if pins[i]&PinUnsynced != 0 {
			p |= client.PendingUnsynced
		}
		add(i, p|client.PendingChange|client.PendingData)
	}
	for _, r := range s.all(kindPending) {
		if !r.namesWriterOnly() && !committed[r.seq()] {
			add(r.Ino, client.Pending(r.Mode))
		}
	}
	for _, r := range s.all(kindPin) {
		pins[r.Ino] = PinFlags(r.Flags)
		if pins[r.Ino]&PinMappable != 0 {
			add(r.Ino, client.PendingChange)
		}
		if pins[r.Ino]&PinUnpushed != 0 {
			addBacked(r.Ino, client.PendingOrdered)
		}
	}
	for _, r := range s.all(kindHandle) {
		// Other handles of a backing file write through the daemon, unless they map it.
		mode := kernel.IOMode(r.Mode)
		mayMap := mode.Backed() && r.Arg&unix.O_ACCMODE == unix.O_RDWR
		bypassesDaemon := mayMap || mode == kernel.IOPassed
		if r.writes() && bypassesDaemon && HandleFlags(r.Flags)&HandleLost == 0 {
			addBacked(r.Ino, 0)
		}
	}
	return pending
}

func isErrorOnly(p client.Pending) bool { return p&client.PendingErrorOnly != 0 }

// namesWriterOnly reports whether a kindPending stands for no change.
func (r record) namesWriterOnly() bool {
	return r.Mode == 0 || client.Pending(r.Mode) == client.PendingSetter
}

// writers returns the known writers of each inode, and those of them who have changed its names or
// attributes.
func (s *Snapshot) writers(committed committedCommands) (all, changers map[cfs.Ino][]loss.Writer) {
	all, changers = map[cfs.Ino][]loss.Writer{}, map[cfs.Ino][]loss.Writer{}
	lineages := s.lineages()
	for slot, r := range s.all(kindPending) {
		// The record of an inode's own changes names no writer, and stands for the others.
		namesWriter := r.Extra != 0 || r.Mode == 0
		if !namesWriter || committed[r.seq()] {
			continue
		}
		w := lineages.complete(slot, r.writer())
		if !slices.Contains(all[r.Ino], w) {
			all[r.Ino] = append(all[r.Ino], w)
		}
		if r.Mode != 0 && !slices.Contains(changers[r.Ino], w) {
			changers[r.Ino] = append(changers[r.Ino], w)
		}
	}
	return all, changers
}

// addLosses fills the client's ledger with the earlier losses and the uncommitted changes, and
// returns the latter.
func (s *Snapshot) addLosses(ctx context.Context, lost *Losses, c *client.Client, endSession func()) (map[cfs.Ino]client.Pending, error) {
	committed := s.findCommitted(ctx, c)
	endSession() // The queries below would wait for its leases.
	ledger, pending := c.Losses(), s.pending(committed)
	writers, changers := s.writers(committed)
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
			in.Closed = p&client.PendingData != 0 && p&client.PendingOrdered != 0
			a, err := c.GetAttr(ctx, i)
			if k := cfs.KindOf(err); k == cfs.Stale || k == cfs.NotFound {
				// Its create was lost, or it was open without a name. If it has no writer, it was deleted.
				if len(in.Writers) > 0 {
					ledger.Record(in)
				}
				return ctx.Err()
			}
			in.Inodes, in.Volumes = []cfs.Ino{i}, []cfs.VolumeID{a.Volume}
			if p&client.PendingData != 0 || mappable[i] {
				in.Kind = loss.Data
			} else if len(changers[i]) > 0 {
				in.Writers = changers[i] // Those who only have the file open have lost nothing.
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
