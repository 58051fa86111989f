package stream

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/merge"
)

const (
	// maxReplayed bounds the entries of one command.
	maxReplayed = 1024
	// maxCost is the cost at which a plan takes no more changes. It leaves room for parked links.
	maxCost = 224
	// maxRefusals is how often a plan may lose a race with this site's clients before the next way is
	// tried.
	maxRefusals = 6
	// maxSlowBatch bounds the entries that take the slow path together. The number doubles while fewer
	// than slowRun entries are replayed in between, so a run of conflicts costs few round trips.
	maxSlowBatch = 256
	slowRun      = 16
)

// advance applies the first queued entries, or retries the inodes that are set aside if that is
// due.
func (a *Applier) advance(ctx context.Context) (err error) {
	if !a.Now().Before(a.nextRetry) {
		err = a.retrySetAside(ctx)
	} else if len(a.queue.entries) > 0 {
		err = a.applyFirst(ctx)
	}
	if err == nil {
		err = a.catchUp.check(ctx)
	}
	if err == nil {
		err = a.trimSpool(ctx)
	}
	return err
}

func (a *Applier) applyFirst(ctx context.Context) error {
	run, _ := a.queue.run(0)
	for _, e := range run {
		if err := e.record.err(); err != nil && !isInodeError(err) {
			return err
		}
	}
	first := run[0]
	if first.isMarker() {
		return a.passMarkers(ctx, 1, a.after(1))
	}
	var steps []merge.Step
	var n int
	err := a.view(func(r fsm.Replica) error {
		if err := a.checkClock(r, first.latest); err != nil || a.refusals >= maxRefusals {
			return err
		}
		p := a.newPlanner(r)
		n = a.replay(p, r)
		steps = p.Steps()
		return nil
	})
	switch {
	case err != nil:
		return err
	case n == 0:
		return a.takeSlowPath(ctx)
	}
	return a.commitReplayed(ctx, steps, n)
}

func isInodeError(err error) bool {
	_, ok := errors.AsType[*inodeError](err)
	return ok
}

func (a *Applier) newPlanner(r fsm.Replica) *merge.Planner {
	c := r.Config()
	a.sharing = r.Level() >= cfs.LevelSharing
	return merge.New(r, merge.Options{
		Site: c.Site, Names: c.Names, Copies: int(cmp.Or(c.ConflictCopies, repl.DefaultConflictCopies)),
		Clock:      max(r.Counters().Clock+1, uint64(max(a.Now().UnixNano(), 0))),
		PeerGrants: a.PeerGrants,
		NewIno: func() cfs.Ino {
			if a.numbers.next == a.numbers.end {
				return 0
			}
			a.numbers.next++
			return a.numbers.next - 1
		},
	})
}

// size is what entries add to a command at most.
type size struct{ cost, extents, bytes, conflicts int }

func (s size) plus(entries ...*entry) size {
	for _, e := range entries {
		s.conflicts += len(e.Conflicts)
		for i := range e.Inodes {
			n := &e.Inodes[i]
			if s.cost += max(1, len(n.Links)); n.Content != nil {
				s.extents, s.bytes = s.extents+len(n.Content.Extents), s.bytes+extentBytes(n.Content.Extents)
			}
			for _, x := range n.Xattrs {
				s.bytes += len(x.Value)
			}
		}
	}
	return s
}

func (s size) fits() bool {
	return s.cost <= maxCost && s.extents <= cfs.MaxCommandExtents && s.bytes <= maxCommandBytes && s.conflicts <= maxCommandConflicts
}

// replay adds queued entries to a plan while they apply cleanly and fit one command, and returns
// how many. It takes whole runs unless the site keeps refusing them. The first may have any length,
// because only its net effect has to fit.
func (a *Applier) replay(p *merge.Planner, r fsm.Replica) (n int) {
	var used size
	limit := min(len(a.queue.entries), max(1, maxReplayed>>(3*a.refusals)))
	whole := a.refusals < maxRefusals/2
	for n < limit {
		run, _ := a.queue.run(n)
		if used.cost = p.Cost(); n > 0 && (!used.plus(run...).fits() || slices.ContainsFunc(run, func(e *entry) bool { return !e.record.arrived() })) {
			break
		}
		for _, e := range run {
			used.cost = p.Cost()
			if used = used.plus(e); !whole && n > 0 && (n == limit || e.isMarker() || !used.fits()) {
				return n
			}
			if e.record.err() != nil || e.invalid || len(e.Hints) > 0 || a.checkClock(r, e.latest) != nil || !p.Replay(e.Inodes) {
				return n
			}
			n++
		}
		if run[len(run)-1].split {
			break
		}
	}
	return n
}

// after returns the control that moves the inbox past the first n entries.
func (a *Applier) after(n int) repl.Control {
	in, last := a.inbox, a.queue.entries[n-1]
	if in.Position = last.position + 1; last.last {
		in.Covered = max(in.Covered, last.record.index)
	}
	c := repl.Control{Inbox: &in}
	for _, e := range a.queue.entries[:n] {
		c.Reported = append(c.Reported, e.Conflicts...)
	}
	return c
}

// applyReplayed commits the plan for the first n entries. Its steps are not in the order of the
// entries, so it returns errTooLarge if several entries would take more than one command.
func (a *Applier) applyReplayed(ctx context.Context, steps []merge.Step, n int) (index uint64, copied time.Time, err error) {
	entries, p := a.queue.entries[:n], plannedData{steps: steps, origins: origins{}, final: a.after(n)}
	if n > 1 {
		p.guard = func(context.Context) error { return errTooLarge }
		if len(steps) >= fsm.MaxOps {
			return 0, copied, errTooLarge // Its data need not be copied first.
		}
	}
	p.condense = n == 1 || slices.ContainsFunc(entries, func(e *entry) bool { return e.record.until != 0 })
	for _, r := range a.queue.writers {
		if r.entries[0].position > entries[n-1].position {
			break
		}
		for _, w := range r.writes {
			p.origins.add(r.origins, w.inode.Content.Extents)
		}
	}
	return a.apply(ctx, p)
}

// splitEntries ends the next plan after about half of the entries, and after a record if possible.
func splitEntries(entries []*entry) {
	half := entries[:len(entries)/2]
	at := len(half) - 1
	for k, e := range entries[:len(entries)-1] {
		if e.last && (k < len(half) || !entries[at].last) {
			at = k
		}
	}
	entries[at].split = true
}

func (a *Applier) commitReplayed(ctx context.Context, steps []merge.Step, n int) error {
	entries, r := a.queue.entries[:n], a.queue.entries[0].record
	index, copied, err := a.applyReplayed(ctx, steps, n)
	switch refused, ok := errors.AsType[*refusal](err); {
	case errors.Is(err, errTooLarge):
		splitEntries(entries)
		return nil
	case ok:
		if a.refusals++; isStale(refused.kind) {
			return errRestart
		}
		return nil
	case isInodeError(err):
		a.refusals += maxRefusals / 2
		return nil
	case err != nil:
		return err
	}
	e := eventOf("fast", steps, index)
	e.PeerIndex, e.Committed, e.Received, e.Copied = r.index, r.committed, r.received, r.received
	if len(r.writes) > 0 {
		e.Copied = copied
	}
	a.observe(e)
	if a.refusals, a.sinceSlow = 0, a.sinceSlow+n; a.sinceSlow >= slowRun {
		a.slowBatch = 0
	}
	if err := a.hastenRetry(entries); err != nil {
		return err
	}
	if err := a.dropStrayStages(ctx); err != nil {
		return err
	}
	return a.passMarkers(ctx, n, repl.Control{})
}

func eventOf(path string, steps []merge.Step, index uint64) Event {
	e := Event{Path: path, Index: index}
	inodes := map[cfs.Ino]bool{}
	for i := range steps {
		s := &steps[i]
		if inodes[s.Ino] = true; i == 0 {
			if e.Ino, e.Dir, e.Name = s.Ino, s.From.Dir, s.From.Name; len(s.Links) > 0 && s.Links[0].Live() {
				e.Dir, e.Name = s.Links[0].Dir, s.Links[0].Name
			}
		}
		if c := s.Content; c != nil && c.Omitted {
			e.Bytes += c.Size
		} else if c != nil {
			e.Bytes += dataBytes(c.Extents)
		}
	}
	e.Inodes = len(inodes)
	return e
}

// passMarkers drops the first n entries. If some are markers, it first commits c to return the
// peer's barrier, and to collect the tombstones of one that has come back.
func (a *Applier) passMarkers(ctx context.Context, n int, c repl.Control) error {
	for _, e := range a.queue.entries[:n] {
		c.Echo, c.Collect = max(c.Echo, e.Barrier), max(c.Collect, e.Ack)
	}
	if c.Echo != 0 || c.Collect != 0 {
		err := a.view(func(r fsm.Replica) error {
			// An inode that is set aside may still need the peer's tombstones.
			if len(r.SetAside(0, 1)) > 0 {
				c.Echo = 0
			}
			return nil
		})
		if err == nil {
			_, err = a.commit(ctx, nil, c)
		}
		if err != nil {
			return err
		}
	}
	a.queue.pop(n)
	return nil
}

// takeSlowPath merges the present state of the inodes that the first entries name.
func (a *Applier) takeSlowPath(ctx context.Context) error {
	var bare *repl.Inode
	err := a.view(func(local fsm.Replica) error {
		bare = bareLink(local, a.queue.entries[0])
		return nil
	})
	if err != nil {
		return err
	}
	if bare != nil {
		return a.fetchLinked(ctx, a.queue.entries[0], bare)
	}
	a.slowBatch, a.sinceSlow, a.refusals = min(max(1, 2*a.slowBatch), maxSlowBatch), 0, 0
	var inos []cfs.Ino
	n := 0
	for ; n < min(a.slowBatch, len(a.queue.entries)) && !a.queue.entries[n].isMarker(); n++ {
		inos = append(inos, a.queue.entries[n].inos()...)
	}
	first := a.queue.entries[0].record
	j := a.newJob("slow", a.queue.entries[n-1].record.index)
	j.peerIndex, j.committed, j.horizon = first.index, first.committed, newHorizon(a.queue.entries[:n])
	if err := j.run(ctx, inos, a.after(n)); err != nil {
		return err
	}
	a.queue.pop(n)
	return nil
}

// fetchLinked merges only the file of an entry's bare link, and leaves the entry to be replayed.
// The present state of its directory may be a later name, or a removal that the link would undo.
func (a *Applier) fetchLinked(ctx context.Context, e *entry, bare *repl.Inode) error {
	e.fetched, a.slowBatch, a.refusals = true, 0, 0
	j := a.newJob("slow", e.record.index)
	j.peerIndex, j.committed, j.horizon, j.bare = e.record.index, e.record.committed, newHorizon([]*entry{e}), bare
	return j.run(ctx, []cfs.Ino{bare.Ino}, repl.Control{})
}
