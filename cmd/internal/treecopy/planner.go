package treecopy

import (
	"context"
	"errors"

	"github.com/claudefs/claudefs/cfs"
)

// planner walks both trees, and hands the differences to the writer.
type planner struct {
	Job
	s      *session
	w      *writer
	plan   plan
	result Result

	failures *failures

	chosen         *entry // the top of the copy, if the caller has named that destination
	removesScratch bool   // set for Remove

	// These grow with the number of hard links in the trees.
	copies   map[linkGroup]*entry
	sources  map[cfs.Ino]cfs.Ino // of the unchanged live files that have several names
	deferred []*entry            // hard links for which the walk may still find an unchanged name
}

// linkGroup identifies the names that share a copy. A hard link cannot cross volumes.
type linkGroup struct {
	src    cfs.Ino
	volume cfs.VolumeID
}

func (e *entry) linkGroup() linkGroup { return linkGroup{e.src.Ino, e.volume()} }

func newPlanner(s *session, job Job) *planner {
	p := &planner{Job: job, s: s, copies: map[linkGroup]*entry{}, sources: map[cfs.Ino]cfs.Ino{}}
	p.failures = &failures{result: &p.result, report: job.Failed}
	p.w = newWriter(s, p.failures)
	return p
}

// overwrites reports whether the job may change what exists at an entry.
func (p *planner) overwrites(e *entry) bool { return p.Overwrite && !p.Parents[e.path] }

func (p *planner) visit(e *entry) {
	if p.Visit == nil || e.standIn {
		return
	}
	d := Directory{Path: e.path, Source: e.src.Ino.Live(), Restored: e.old == nil || p.overwrites(e), WasVolume: e.wasVolume, WasScratch: e.src.Scratch}
	if e.old != nil {
		d.Existing = e.old.Ino
	}
	p.Visit(d)
}

func run(ctx context.Context, s *session, job Job) (Result, error) {
	p := newPlanner(s, job)
	top, err := resolve(ctx, s, job)
	if err != nil {
		return Result{}, err
	}
	p.result = Result{Path: top.path, DryRun: job.DryRun, KeptPaths: []string{}, LeftOut: []string{}}
	if job.To != "" {
		p.chosen = top
	}
	if err := p.createParents(ctx, top); err != nil {
		return Result{}, err
	}
	if err := p.restoreAll(ctx, []*entry{top}); err != nil {
		return Result{}, err
	}
	for _, e := range p.deferred {
		if err := p.create(ctx, e); err != nil {
			return Result{}, err
		}
		p.finishDir(e.parent)
	}
	for dir := top.parent; dir != nil; dir = dir.parent {
		p.finishDir(dir)
	}
	if err := p.flush(ctx); err != nil {
		return Result{}, err
	}
	p.result.Failed = p.failures.count
	return p.result, p.failures.err()
}

// record reports an action, which must already be in the plan.
func (p *planner) record(ctx context.Context, action Action, e *entry) error {
	if p.result.count(action, e); p.Progress != nil {
		if err := p.Progress(action, e.path, &p.result); err != nil {
			return err
		}
	}
	return p.flushIfFull(ctx)
}

func (p *planner) flushIfFull(ctx context.Context) error {
	if p.plan.size() < maxPlanned {
		return nil
	}
	return p.flush(ctx)
}

func (p *planner) flush(ctx context.Context) error {
	changes := p.plan
	if p.plan = (plan{}); p.DryRun {
		return nil
	}
	return p.w.apply(ctx, changes)
}

func (p *planner) createParents(ctx context.Context, e *entry) error {
	if e.parent == nil || e.parent.old != nil {
		return nil
	}
	if err := p.createParents(ctx, e.parent); err != nil {
		return err
	}
	p.visit(e.parent)
	return p.create(ctx, e.parent)
}

// restoreAll restores entries, and everything below them.
func (p *planner) restoreAll(ctx context.Context, entries []*entry) error {
	err := inParallel(ctx, entries, func(ctx context.Context, e *entry) (err error) {
		if e.old != nil {
			e.equal, err = p.s.equal(ctx, e.src, e.old, p.NoRead)
		}
		if kind := cfs.KindOf(err); kind == cfs.IO || kind == cfs.Corrupt {
			e.unreadable, err = pathError(e.path, err), nil
		}
		return pathError(e.path, err)
	})
	for i := 0; i < len(entries) && err == nil; i++ {
		err = p.restore(ctx, entries[i])
	}
	return err
}

func (p *planner) restore(ctx context.Context, e *entry) error {
	if e.unreadable != nil { // The live file may be the only good one.
		p.failures.add(e, e.unreadable)
		return nil
	}
	if spared, err := p.spares(ctx, e); err != nil {
		return err
	} else if spared || e.src.LeftOut {
		return p.restoreScratch(ctx, e)
	}
	switch {
	case e.old == nil && e.name() == cfs.SnapshotsDirName && e.parent.old != nil && e.parent.old.HasSnapshots:
		return p.record(ctx, Keep, e)
	case e.old == nil:
		if err := p.checkPlace(e); errors.Is(err, cfs.Denied) {
			p.failures.add(e, pathError(e.path, err))
			return nil
		} else if err != nil {
			return pathError(e.path, err)
		}
	case e.old.IsDir() && e.src.IsDir():
		return p.restoreDir(ctx, e)
	case e.equal && (p.adopt(e) || !p.overwrites(e)):
		return p.record(ctx, Skip, e)
	case !p.overwrites(e) || e.old.IsDir() && !p.Delete:
		return p.record(ctx, Keep, e)
	case e.old.IsDir() || e.src.IsDir():
		old := e.parent.child(e.name(), nil, e.old)
		if err := p.empty(ctx, old); err != nil {
			return err
		} else if old.stays {
			return p.record(ctx, Keep, e)
		}
		if err := p.record(ctx, Delete, old); err != nil {
			return err
		}
		e.old, e.displaced = nil, e.old
	}
	switch {
	case e.src.IsDir():
		return p.restoreDir(ctx, e)
	case e.src.Nlink > 1 && p.copies[e.linkGroup()] == nil:
		p.deferred = append(p.deferred, e)
		return nil
	}
	return p.create(ctx, e)
}

// checkPlace applies Job.CheckDir to a missing name.
func (p *planner) checkPlace(e *entry) error {
	private := e.src.Mode&0o077 == 0
	if p.CheckDir == nil || e.parent.old == nil || private {
		return nil
	}
	return p.checkDir(e.parent)
}

// checkDir returns the result of Job.CheckDir for an existing directory, and caches it.
func (p *planner) checkDir(dir *entry) error {
	if dir.checked {
		return dir.refusal
	}
	dir.checked = true
	belowTop := dir.parent != nil && dir.parent.src != nil
	if belowTop && dir.equal && p.checkDir(dir.parent) == nil {
		return nil
	}
	dir.refusal = p.CheckDir(dir.path)
	return dir.refusal
}

// adopt makes an unchanged file the copy of its source. It returns false if that would give the
// tree other hard links than the source has.
func (p *planner) adopt(e *entry) bool {
	first, src := p.copies[e.linkGroup()], p.sources[e.old.Ino]
	if first != nil && first.ino != e.old.Ino || src != 0 && src != e.src.Ino {
		return false
	}
	if e.ino = e.old.Ino; e.src.Nlink > 1 {
		p.copies[e.linkGroup()] = e
	}
	if e.old.Nlink > 1 {
		p.sources[e.ino] = e.src.Ino
	}
	return true
}

// create plans a new name, or the replacement of a non-directory.
func (p *planner) create(ctx context.Context, e *entry) error {
	if !e.src.IsRegular() {
		left, err := p.s.lookup(ctx, e.parent.old, e.stagingName())
		if err != nil {
			return pathError(e.path, err)
		}
		// With Delete, the removal is planned already unless the directory is outside the tree.
		if left != nil && (!p.Delete || e.parent.src == nil) {
			p.plan.removals = append(p.plan.removals, e.parent.child(left.name, nil, left))
		}
	}
	switch e.linkTo = p.copies[e.linkGroup()]; {
	case e.src.IsDir():
		p.plan.dirs = append(p.plan.dirs, e)
	case e.linkTo != nil:
		p.plan.links = append(p.plan.links, e)
	default:
		if p.plan.files = append(p.plan.files, e); e.src.Nlink > 1 {
			p.copies[e.linkGroup()] = e
		}
	}
	if e.old != nil {
		return p.record(ctx, Replace, e)
	}
	return p.record(ctx, Create, e)
}

func (p *planner) restoreDir(ctx context.Context, e *entry) error {
	p.visit(e)
	prepare := p.reuseDir
	if e.old == nil {
		prepare = p.create
	}
	if err := prepare(ctx, e); err != nil {
		return err
	}
	err := p.eachPage(ctx, e, e.src, e.old, func(page []*inode, live map[string]*inode) error {
		children := make([]*entry, 0, len(page))
		for _, src := range page {
			if p.NoLinks {
				src.Nlink = 1
			}
			if !p.Omit[src.Ino] {
				child := e.child(src.name, src, live[src.name])
				child.wasVolume, src.LeftOut = src.Volume != e.src.Volume, src.LeftOut || src.IsDir() && p.LeftOut[child.path]
				children = append(children, child)
			}
		}
		return p.restoreAll(ctx, children)
	})
	if err != nil {
		return err
	}
	p.finishDir(e)
	return p.flushIfFull(ctx)
}

// reuseDir prepares an existing directory for the entries of its source.
func (p *planner) reuseDir(ctx context.Context, e *entry) (err error) {
	if e.ino = e.old.Ino; p.overwrites(e) && !e.equal {
		p.plan.resets = append(p.plan.resets, e)
		err = p.record(ctx, Reset, e)
	}
	if err != nil || !p.Delete {
		return err
	}
	return p.removeExtra(ctx, e)
}

// finishDir restores the times of a directory, after the planned changes of its entries.
func (p *planner) finishDir(e *entry) {
	repeated := len(p.plan.times) > 0 && p.plan.times[len(p.plan.times)-1] == e
	if e.src != nil && (e.old == nil || p.overwrites(e)) && !repeated {
		p.plan.times = append(p.plan.times, e)
	}
}

// removeExtra removes the entries of a directory that its source lacks, or all if it has no source.
func (p *planner) removeExtra(ctx context.Context, e *entry) error {
	return p.eachPage(ctx, e, e.old, e.src, func(page []*inode, wanted map[string]*inode) error {
		for _, old := range page {
			if wanted[old.name] == nil {
				if err := p.remove(ctx, e.child(old.name, nil, old)); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// remove removes an entry that has no source, and everything below it.
func (p *planner) remove(ctx context.Context, e *entry) error {
	if err := p.empty(ctx, e); err != nil || e.stays {
		e.parent.stays = true
		return err
	}
	p.plan.removals = append(p.plan.removals, e)
	return p.record(ctx, Delete, e)
}

// empty removes everything below an entry that has no source, except for scratch volumes.
func (p *planner) empty(ctx context.Context, e *entry) (err error) {
	if e.stays, err = p.spares(ctx, e); err != nil {
		return err
	} else if e.stays {
		p.result.LeftOut = append(p.result.LeftOut, e.path)
		return nil
	}
	if e.old.HasSnapshots {
		// This ends the job, because it suggests that the destination is a mistake.
		return cfs.Errorf("", cfs.NotEmpty, "cannot delete %q, which has snapshots: move it out of the tree first", e.path)
	}
	if e.ino = e.old.Ino; !e.old.IsDir() {
		return nil
	}
	return p.removeExtra(ctx, e)
}

func (p *planner) removeTree(ctx context.Context, path string) error {
	top, err := p.s.destination(ctx, Job{Dir: path}, nil)
	if err != nil || top.old == nil {
		return err
	}
	p.removesScratch = true
	if err := p.remove(ctx, top); err != nil {
		return err
	}
	return p.flush(ctx)
}

// eachPage calls f with each page of dir, and with the entries that have the same names in other,
// which may be nil. The directories are the two sides of e.
func (p *planner) eachPage(ctx context.Context, e *entry, dir, other *inode, f func([]*inode, map[string]*inode) error) error {
	for after := ""; ; {
		page, more, err := p.s.list(ctx, cfs.Query{Dir: dir.Ino, Name: after, Limit: cfs.MaxQueryNames})
		if err != nil {
			return pathError(e.path, err)
		}
		names := make([]string, len(page))
		for i, n := range page {
			names[i], after = n.name, n.name
		}
		matches, err := p.s.lookupAll(ctx, other, names)
		if err != nil {
			return pathError(e.path, err)
		}
		if err := f(page, matches); err != nil || !more {
			return err
		}
	}
}
