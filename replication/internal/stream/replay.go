package stream

import (
	"cmp"
	"context"
	"errors"
	"slices"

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
		Clock: max(r.Counters().Clock+1, uint64(max(a.Now().UnixNano(), 0))),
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
// how many. A record stays together unless it is too large, and the first run stays together anyway
// if it has superseded data.
func (a *Applier) replay(p *merge.Planner, r fsm.Replica) (n int) {
	var used size
	limit := min(len(a.queue.entries), max(1, maxReplayed>>(3*a.refusals)))
	for n < limit {
		run, _ := a.queue.run(n)
		whole := run[0].record.until != 0 && a.refusals < maxRefusals/2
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

func (a *Applier) commitReplayed(ctx context.Context, steps []merge.Step, n int) error {
	entries, p := a.queue.entries[:n], plannedData{steps: steps, origins: origins{}, final: a.after(n)}
	for _, r := range a.queue.writers {
		if r.entries[0].position > entries[n-1].position {
			break
		}
		for _, w := range r.writes {
			p.origins.add(r.origins, w.inode.Content.Extents)
		}
	}
	r := entries[0].record
	if r.until != 0 && !fitOneCommand(steps) {
		if err := a.catchUp.protectUntil(ctx, p.final.Inbox.Position); err != nil {
			return err
		}
	}
	index, copied, err := a.apply(ctx, p)
	switch refused, ok := errors.AsType[*refusal](err); {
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
	return a.passMarkers(ctx, n, repl.Control{})
}

// fitOneCommand reports whether steps become visible at once. It allows for stripes that are
// smaller here than at the peer.
func fitOneCommand(steps []merge.Step) bool {
	s := size{cost: len(steps)}
	for i := range steps {
		if c := steps[i].Content; c != nil {
			s.extents, s.bytes = s.extents+int(cfs.Geo4p2.K)*len(c.Extents), s.bytes+extentBytes(c.Extents)
		}
	}
	return s.fits()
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
	a.slowBatch, a.sinceSlow, a.refusals = min(max(1, 2*a.slowBatch), maxSlowBatch), 0, 0
	var inos []cfs.Ino
	n, horizon := 0, uint64(1)
	for ; n < min(a.slowBatch, len(a.queue.entries)) && !a.queue.entries[n].isMarker(); n++ {
		e := a.queue.entries[n]
		inos, horizon = append(inos, e.Hints...), max(horizon, e.latest, uint64(e.record.committed.UnixNano()))
		for i := range e.Inodes {
			inos = append(inos, e.Inodes[i].Ino)
		}
	}
	first := a.queue.entries[0].record
	j := a.newJob("slow", a.queue.entries[n-1].record.index)
	j.peerIndex, j.committed, j.horizon = first.index, first.committed, horizon
	if err := j.run(ctx, inos, a.after(n)); err != nil {
		return err
	}
	a.queue.pop(n)
	return nil
}
