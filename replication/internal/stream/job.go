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
	// maxRoots bounds the inodes that are merged from one view, not counting those that they meet.
	maxRoots = 512
	// maxTried bounds job.tried.
	maxTried = 1 << 17
	// maxPins is how often a file is pinned before it is set aside. Restriping does not respect a pin.
	maxPins = 3
	// reserveBatch is the number of inode numbers that are taken at a time for conflict copies. It
	// doubles while they are too few for one plan.
	reserveBatch = 64
	// The data of one plan starts at leastPlanBytes, and follows what the link carries in planTime.
	// Its files appear only when all of it has arrived.
	leastPlanBytes = 4 << 20
	planTime       = 2 * time.Second
)

// job is one run of the slow path: it merges the peer's present state of some inodes.
type job struct {
	*Applier
	path  string // for Event.Path
	index uint64 // of the peer's log, which its views must include
	// peerIndex and committed describe the change that caused the job, if one did.
	peerIndex uint64
	committed time.Time
	retrying  bool        // its inodes are set aside already
	horizon   *horizon    // nil unless entries caused the job
	bare      *repl.Inode // see bareLink; may be nil
	// alone merges each inode without those that take its names.
	alone bool

	tried          map[cfs.Ino]bool // separable needs that were merged by themselves
	pinned, failed bool
	staged         bool // there may be staged content that no step uses
}

func (a *Applier) newJob(path string, index uint64) *job {
	return &job{Applier: a, path: path, index: index, tried: map[cfs.Ino]bool{}}
}

// run merges the inodes, and then commits the control.
func (j *job) run(ctx context.Context, inos []cfs.Ino, final repl.Control) error {
	if err := j.mergeAll(ctx, slices.DeleteFunc(inos, func(i cfs.Ino) bool { return !repl.ValidIno(i) })); err != nil {
		return err
	}
	if j.pinned {
		if _, err := j.call(ctx, &request{verb: verbUnpin}); err != nil {
			return err
		}
	}
	final.DropStages = final.DropStages || j.staged
	err := j.view(func(local fsm.Replica) error {
		// A retry then continues where the copy failed. Many would leave no room to stage others.
		if j.failed && len(local.SetAside(0, retryPage)) < retryPage {
			final.DropStages = false
		}
		return nil
	})
	if err == nil {
		_, err = j.commit(ctx, nil, final)
	}
	return err
}

func (j *job) mergeAll(ctx context.Context, inos []cfs.Ino) error {
	for roots := range slices.Chunk(distinct(inos), maxRoots) {
		if err := j.merge(ctx, roots); err != nil {
			return err
		}
	}
	return nil
}

// distinct returns the first occurrence of each element.
func distinct[T comparable](all []T) []T {
	seen := make(map[T]bool, len(all))
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool {
		again := seen[v]
		seen[v] = true
		return again
	})
}

// round is what the next view must have.
type round struct {
	roots []cfs.Ino // that are not merged yet
	need  merge.Need
	final bool
	pin   cfs.Ino
	pins  int
}

// merge asks for views until each of the roots is merged or set aside.
func (j *job) merge(ctx context.Context, roots []cfs.Ino) error {
	for r := (&round{roots: roots, final: j.alone}); len(r.roots) > 0; {
		view, err := j.describe(ctx, r)
		var needs []merge.Need
		if err == nil {
			needs, err = j.mergeView(ctx, view, r)
		}
		if err == nil {
			err = j.widen(ctx, r, needs)
		}
		failed, ok := errors.AsType[*inodeError](err)
		switch {
		case err == nil:
		case !ok:
			return err
		case len(r.roots) > 1:
			return j.isolate(ctx, r.roots, failed.ino)
		case errors.Is(err, cfs.Stale) && r.pins < maxPins:
			r.pin, r.pins, j.pinned = failed.ino, r.pins+1, true
		default:
			return j.setAside(ctx, r.roots[0], failed)
		}
	}
	return nil
}

// isolate merges roots in two parts, after one of them has failed.
func (j *job) isolate(ctx context.Context, roots []cfs.Ino, suspect cfs.Ino) error {
	first, second := roots[:len(roots)/2], roots[len(roots)/2:]
	if at := slices.Index(roots, suspect); at >= 0 {
		first, second = slices.Delete(slices.Clone(roots), at, at+1), roots[at:at+1]
	}
	if err := j.merge(ctx, first); err != nil {
		return err
	}
	return j.merge(ctx, second)
}

// widen prepares the next round for what the plans have needed. Separable inodes are first merged
// by themselves, so that a large tree never has to fit one view.
func (j *job) widen(ctx context.Context, r *round, needs []merge.Need) error {
	wider := r.need
	var separable []cfs.Ino
	for _, need := range needs {
		if need.Separable && slices.ContainsFunc(need.Inodes, func(i cfs.Ino) bool { return !j.tried[i] }) {
			separable = append(separable, need.Inodes...)
			continue
		}
		wider.Inodes, wider.Entries = slices.Concat(wider.Inodes, need.Inodes), slices.Concat(wider.Entries, need.Entries)
	}
	wider.Inodes, wider.Entries = distinct(wider.Inodes), distinct(wider.Entries)
	switch {
	case len(r.roots)+len(wider.Inodes) <= maxView && len(wider.Entries) <= maxView:
		r.need = wider
	case len(r.roots) > 1 || r.final:
		return &inodeError{err: cfs.Errorf("", cfs.TooBig, "the change involves more than %d inodes", maxView)}
	default:
		r.need, r.final = merge.Need{}, true
	}
	if len(j.tried) > maxTried {
		clear(j.tried)
	}
	for _, i := range separable {
		j.tried[i] = true
	}
	return j.mergeAll(ctx, separable)
}

// peerView is a view of the peer, with the origins of its data.
type peerView struct {
	merge.View
	origins origins
}

// describe asks the peer for a view. Along with each inode it asks who has the names that the inode
// has here, since a plan needs that if they are vacated.
func (j *job) describe(ctx context.Context, r *round) (*peerView, error) {
	req := &request{verb: verbDescribe, index: j.index, ino: r.pin, inos: distinct(slices.Concat(r.roots, r.need.Inodes)), places: slices.Clone(r.need.Entries)}
	var mirror bool
	err := j.view(func(local fsm.Replica) error {
		mirror = local.Condition().Has(repl.Mirroring)
		for _, i := range req.inos {
			req.have = append(req.have, local.Content(i))
			if at, ok := local.Place(i); ok && len(req.places) < maxView {
				req.places = append(req.places, at)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	resp, err := j.call(ctx, req)
	if err != nil {
		return nil, blame(0, err)
	}
	if mirror { // A peer that was itself restored meanwhile lacks files that it never removed.
		if peer, err := j.peerStatus(ctx); err != nil || peer.Outbox.Stream != j.inbox.Stream {
			return nil, cmp.Or(err, errGap)
		}
	}
	view := &peerView{merge.View{Inodes: map[cfs.Ino]*repl.Inode{}, Entries: map[repl.Place]cfs.Ino{}, Final: r.final, Mirror: mirror}, originsOf(resp)}
	latest := uint64(0)
	for k := range resp.inodes {
		n := &resp.inodes[k]
		if err := j.admit(n); err != nil {
			return nil, &inodeError{n.Ino, err}
		}
		if j.bare != nil && j.bare.Ino == n.Ino && !mirror {
			rewindLinks(n, j.bare)
		}
		view.Inodes[n.Ino], latest = n, max(latest, n.Latest())
	}
	if len(resp.inos) != len(req.places) || slices.ContainsFunc(slices.Concat(req.inos, resp.inos), func(i cfs.Ino) bool { return i != 0 && view.Inodes[i] == nil }) {
		return nil, &inodeError{err: cfs.Errorf("", cfs.BadRequest, "the other site's response is incomplete")}
	}
	for k, at := range req.places {
		view.Entries[at] = resp.inos[k]
	}
	return view, j.view(func(local fsm.Replica) error { return j.checkClock(local, latest) })
}

// plan is what one command does for some roots.
type plan struct {
	steps     []merge.Step
	conflicts []repl.Conflict
	taken     int       // roots that were looked at
	merged    []cfs.Ino // of those
	takeUp    []cfs.Ino // the merged ones that were set aside
	needs     []merge.Need
}

// mergeView merges the roots for which a view suffices, and removes them from r. It returns what
// the others need.
func (j *job) mergeView(ctx context.Context, view *peerView, r *round) (needs []merge.Need, err error) {
	received := j.Now()
	for todo, refusals := r.roots, 0; len(todo) > 0; {
		p, err := j.planWithNumbers(ctx, view, todo)
		if err == nil {
			err = j.execute(ctx, p, view, received)
		}
		if refused, ok := errors.AsType[*refusal](err); ok {
			if refusals++; refusals < maxRefusals && refused.kind != cfs.Busy {
				continue
			}
			return nil, &inodeError{refused.ino, refused}
		}
		if err != nil {
			return nil, err
		}
		if j.horizon != nil {
			j.horizon.advance(p.merged)
		}
		r.roots = slices.DeleteFunc(slices.Clone(r.roots), func(i cfs.Ino) bool { return slices.Contains(p.merged, i) })
		todo, needs, refusals = todo[p.taken:], append(needs, p.needs...), 0
	}
	return needs, nil
}

// planWithNumbers returns the next plan, after reserving the numbers for its conflict copies.
func (j *job) planWithNumbers(ctx context.Context, view *peerView, roots []cfs.Ino) (*plan, error) {
	for count := uint32(reserveBatch); ; count *= 2 {
		p, err := j.plan(view, roots)
		switch {
		case !errors.Is(err, merge.ErrNoNumber):
			return p, err
		case count > fsm.MaxControlItems:
			return nil, &inodeError{err: cfs.Errorf("", cfs.TooBig, "the change needs more than %d conflict copies", fsm.MaxControlItems)}
		}
		reply, err := j.submit(ctx, repl.Control{Reserve: count}, nil)
		if err != nil {
			return nil, err
		}
		first := reply.Results[0].Attr.Ino
		j.numbers = inoRange{first, first + cfs.Ino(count)}
	}
}

func (j *job) plan(view *peerView, roots []cfs.Ino) (*plan, error) {
	out := &plan{}
	return out, j.view(func(local fsm.Replica) error {
		p := j.newPlanner(local)
		view.Mirror = view.Mirror && local.Condition().Has(repl.Mirroring)
		waiting := map[cfs.Ino]bool{} // They are in the next view anyway, and would mostly fail alike.
		for ; out.taken < len(roots) && p.Cost() < maxCost && p.DataBytes() < j.planBytes && !p.HasCopy(); out.taken++ {
			i := roots[out.taken]
			if waiting[i] {
				continue
			}
			switch need, err := p.Reconcile(&view.View, i); {
			case errors.Is(err, merge.ErrNoNumber):
				return err
			case err != nil:
				return &inodeError{i, err}
			case need.Empty():
				if out.merged = append(out.merged, i); slices.Contains(local.SetAside(i, 1), i) {
					out.takeUp = append(out.takeUp, i)
				}
			default:
				out.needs = append(out.needs, need)
				for _, other := range need.Inodes {
					waiting[other] = true
				}
			}
		}
		out.steps, out.conflicts = p.Steps(), p.Conflicts()
		return nil
	})
}

// execute copies the data of a plan, and commits it.
func (j *job) execute(ctx context.Context, p *plan, view *peerView, received time.Time) error {
	c := repl.Control{Resolved: p.conflicts, TakeUp: p.takeUp}
	if len(p.steps)+len(c.TakeUp) == 0 {
		return nil
	}
	j.staged = j.staged || len(p.takeUp) > 0
	began := j.Now()
	for i := range p.steps {
		s := &p.steps[i]
		if s.Force = view.Mirror; s.Content != nil && s.Content.Omitted {
			if err := j.stage(ctx, s); err != nil {
				return err
			}
		}
	}
	data := plannedData{steps: p.steps, origins: view.origins, compare: true, final: c}
	if j.inbox.Sync != nil && !j.alone || j.horizon != nil && j.horizon.isPassedBy(p) {
		if err := j.catchUp.protect(ctx); err != nil {
			return err
		}
	} else if j.horizon != nil && len(j.horizon.entries) > 1 {
		data.guard = j.catchUp.protect
	} else if j.retrying {
		j.catchUp.extend()
	}
	index, copied, err := j.apply(ctx, data)
	if err != nil {
		return err
	}
	for _, c := range p.conflicts {
		j.Log.Info("resolved a conflict between the sites", "kind", c.Kind.String(), "ino", uint64(c.Ino), "dir", uint64(c.Dir), "name", c.Name, "kept", c.Kept)
	}
	e := eventOf(j.path, p.steps, index)
	e.PeerIndex, e.Committed, e.Received, e.Copied = j.peerIndex, j.committed, received, copied
	if j.observe(e); e.Bytes >= j.planBytes || copied.Sub(began) > planTime {
		j.planBytes = max(1, uint64(min(float64(e.Bytes)*min(8, float64(planTime)/float64(max(copied.Sub(began), 1))), 1<<40)))
	}
	return j.trimSpool(ctx)
}

// setAside records that an inode cannot be merged now. Later changes then overtake it.
func (j *job) setAside(ctx context.Context, i cfs.Ino, cause *inodeError) error {
	if j.failed = true; j.retrying {
		j.Log.Debug("an inode of the other site still cannot be merged", "ino", uint64(i), "err", cause)
		return nil
	}
	j.Log.Error("cannot merge an inode of the other site; will retry", "ino", uint64(i), "err", cause)
	detail := cause.err.Error()
	conflict := repl.Conflict{Kind: repl.ConflictSetAside, Ino: i, Time: uint64(max(j.Now().UnixNano(), 0)), Detail: detail[:min(len(detail), repl.MaxDetail)]}
	c := repl.Control{SetAside: []cfs.Ino{i}}
	err := j.view(func(local fsm.Replica) error {
		at, _ := local.Place(i)
		conflict.Site, conflict.Dir, conflict.Name = 1-local.Config().Site, at.Dir, at.Name
		if !slices.Contains(local.SetAside(i, 1), i) {
			c.Resolved = []repl.Conflict{conflict}
		}
		return nil
	})
	if err == nil && len(c.Resolved) > 0 {
		err = j.catchUp.protect(ctx)
	}
	if err == nil {
		_, err = j.commit(ctx, nil, c)
	}
	return err
}
