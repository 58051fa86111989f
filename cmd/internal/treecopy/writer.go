package treecopy

import (
	"cmp"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxStaged bounds the inodes that are staged at once. Each holds its extended attributes and a
	// page of extents in memory.
	maxStaged = 128
	// maxAttempts bounds the consecutive attempts that make no progress.
	maxAttempts = 5
)

// writer applies plans.
type writer struct {
	s        *session
	batch    batch
	failures *failures
	// mayRetry is set while a group is created that gets another attempt.
	mayRetry bool
	// inlineFull is set once the metadata has no room for inline data, which then goes to stripes.
	inlineFull bool
	releases   []func() // of the stripes that the current group has written
}

// staged is a copy that is being built.
type staged struct {
	*entry
	details
	data   extentReader
	hidden cfs.Ino // the new inode, or 0
}

func newWriter(s *session, f *failures) *writer {
	w := &writer{s: s, failures: f}
	w.batch = batch{s: s, tolerate: w.tolerate}
	return w
}

// tolerate fails an entry if a refusal concerns no other, and reports whether it has.
func (w *writer) tolerate(e *entry, err error) bool {
	kind := cfs.KindOf(err)
	gone := kind == cfs.Stale || kind == cfs.NotFound
	if !isLocal(kind) && (!gone || w.mayRetry) {
		return false
	}
	w.failures.add(e, err)
	return true
}

// dropOrphans fails the entries whose directories could not be created, and returns the entries
// that remain to be done. A directory precedes its entries.
func (w *writer) dropOrphans(entries []*entry) []*entry {
	for _, e := range entries {
		if e.failure == nil && e.parent.failure != nil && !isPublished(e.parent) {
			w.failures.follow(e, e.parent.failure)
		}
	}
	return slices.DeleteFunc(entries, isSettled)
}

func (w *writer) apply(ctx context.Context, p plan) error {
	p.grantCredits()
	for _, e := range p.removals {
		w.batch.add(ctx, step{path: e.path, entry: e, ops: []cfs.Op{removeOp(e.parent.ino, e.name(), e.old)}})
	}
	for _, e := range p.resets {
		want, wantErr := w.s.details(ctx, e.src)
		have, haveErr := w.s.details(ctx, e.old)
		if err := cmp.Or(wantErr, haveErr); err != nil {
			return pathError(e.path, err)
		}
		w.batch.add(ctx, step{path: e.path, entry: e, ops: attrOps(e.ino, e.src, want, have.xattrs)})
	}
	if err := w.batch.flush(ctx); err != nil {
		return err
	}
	// Only the reply has the number of a new directory, so each level waits for the one above it.
	for p.dirs = w.dropOrphans(p.dirs); len(p.dirs) > 0; p.dirs = w.dropOrphans(p.dirs) {
		level := slices.DeleteFunc(slices.Clone(p.dirs), func(e *entry) bool { return !isPublished(e.parent) })
		if err := w.createAll(ctx, level); err != nil {
			return err
		}
	}
	if err := w.createAll(ctx, w.dropOrphans(p.files)); err != nil {
		return err
	}
	for _, e := range w.dropOrphans(p.links) {
		if !isPublished(e.linkTo) {
			w.failures.add(e, cfs.Errorf("", cfs.KindOf(e.linkTo.failure), "%q: it is a hard link to %q, which has failed", e.path, e.linkTo.path))
			continue
		}
		w.publish(ctx, e, e.linkTo.ino, cfs.Op{Kind: cfs.OpLink, Ino: e.linkTo.ino, Dir: e.parent.ino, Name: e.name()})
	}
	for _, e := range p.times {
		w.batch.add(ctx, step{path: e.path, entry: e, ops: []cfs.Op{{Kind: cfs.OpSetAttr, Ino: e.ino, Mask: setTimes, Attr: copiedAttr(e.src)}}})
	}
	return w.batch.flush(ctx)
}

func isPublished(e *entry) bool { return e.ino != 0 }

func isSettled(e *entry) bool { return isPublished(e) || e.failure != nil }

// createAll creates entries whose directories exist. The replacements come first, because they may
// make room under a quota, and are exempt from it while they are staged.
func (w *writer) createAll(ctx context.Context, entries []*entry) error {
	var replacing, added []*entry
	for _, e := range entries {
		if e.frees != nil {
			replacing = append(replacing, e)
		} else {
			added = append(added, e)
		}
	}
	if err := w.createInGroups(ctx, replacing); err != nil {
		return err
	}
	return w.createInGroups(ctx, added)
}

func (w *writer) createInGroups(ctx context.Context, entries []*entry) error {
	for attempts := 0; len(entries) > 0; {
		before := len(entries)
		w.mayRetry = attempts < maxAttempts-1
		err := w.createGroup(ctx, entries[:min(before, maxStaged)])
		w.mayRetry = false
		entries = slices.DeleteFunc(entries, isSettled)
		attempts++
		if len(entries) < before {
			attempts = 0
		}
		switch kind := cfs.KindOf(err); {
		case err == nil:
		case attempts == maxAttempts:
			return err
		case kind == cfs.InlineFull:
			w.inlineFull = true
		case kind == cfs.BelowFloor, kind == cfs.StaleEpoch: // A stripe has been relocated.
		case kind == cfs.Stale, kind == cfs.NotFound: // A change of leader releases unnamed files.
		default:
			return err
		}
	}
	return nil
}

// createGroup stages and publishes entries. If it fails, some of them may be published.
func (w *writer) createGroup(ctx context.Context, entries []*entry) error {
	group := make([]*staged, len(entries))
	for i, e := range entries {
		group[i] = &staged{entry: e, data: extentReader{s: w.s, file: e.src}}
	}
	err := inParallel(ctx, group, func(ctx context.Context, c *staged) (err error) {
		if c.details, err = w.s.details(ctx, c.src); err == nil && c.src.IsRegular() {
			err = c.data.fill(ctx)
		}
		return pathError(c.path, err)
	})
	if err != nil {
		return err
	}
	for _, c := range group {
		w.stage(ctx, c)
	}
	stageErr := w.batch.flush(ctx) // A part of the group may be staged.
	for _, c := range group {
		if c.hidden != 0 && err == nil {
			err = pathError(c.path, w.complete(ctx, c))
		}
	}
	return cmp.Or(w.batch.flush(ctx), err, stageErr, w.cleanUp(ctx, group))
}

// stage creates the inode of a copy. If that completes the copy, it gets its final name at once.
func (w *writer) stage(ctx context.Context, c *staged) {
	op := cfs.Op{Kind: cfs.OpCreate, Dir: c.parent.ino, Value: c.target, Attr: cfs.Attr{Mode: c.src.Mode & cfs.ModeType, Rdev: c.src.Rdev}}
	op.KeepSize = c.frees != nil
	result := &c.hidden
	switch {
	case !c.needsStaging():
		op.Name, op.Exclusive, op.Attr, op.Mask, result = c.name(), true, copiedAttr(c.src), setTimes, &c.ino
	case c.src.IsRegular():
		op.Hold = true
	default:
		op.Name, op.Exclusive = c.stagingName(), true
	}
	if c.target != nil { // The mode of a symbolic link cannot be changed.
		op.Attr.Mode = c.src.Mode
	}
	w.batch.add(ctx, step{c.path, c.entry, []cfs.Op{op}, func(ino cfs.Ino) { *result = ino }})
}

// complete gives a staged inode its data, its attributes and its name, in that order.
func (w *writer) complete(ctx context.Context, c *staged) error {
	for growth := c.growthBytes(); len(c.data.page) > 0 && w.batch.err == nil && c.failure == nil; {
		extents, checked := c.data.page, growth > 0
		c.data.page = nil
		if checked {
			extents, c.data.page, growth = cutExtents(extents, growth)
		}
		op, err := w.writeOp(ctx, c.hidden, extents)
		if err != nil {
			return err
		}
		op.CheckQuota = checked
		w.batch.add(ctx, step{path: c.path, entry: c.entry, ops: []cfs.Op{op}})
		if err := c.data.fill(ctx); err != nil {
			return err
		}
	}
	w.batch.add(ctx, step{path: c.path, entry: c.entry, ops: attrOps(c.hidden, c.src, c.details, inheritedACLs(c.entry))})
	dir := c.parent.ino
	op := cfs.Op{Kind: cfs.OpLink, Ino: c.hidden, Dir: dir, Name: c.name()}
	if !c.src.IsRegular() {
		op = cfs.Op{Kind: cfs.OpRename, Dir: dir, Name: c.stagingName(), NewDir: dir, NewName: c.name(), Flags: cfs.RenameNoreplace}
	}
	w.publish(ctx, c.entry, c.hidden, op)
	return nil
}

// writeOp returns the operation that adds extents to a file.
func (w *writer) writeOp(ctx context.Context, ino cfs.Ino, extents []cfs.Extent) (cfs.Op, error) {
	op := cfs.Op{Kind: cfs.OpWrite, Ino: ino}
	for _, x := range extents {
		if x.Kind != cfs.ExtentInline || !w.inlineFull {
			op.Extents = append(op.Extents, x)
			continue
		}
		put, err := w.s.Put(ctx, x.Inline)
		if err != nil {
			return op, err
		}
		w.releases, op.Epochs = append(w.releases, put.Release), append(op.Epochs, put.Epochs...)
		for _, piece := range put.Extents {
			piece.Off += x.Off
			op.Extents = append(op.Extents, piece)
		}
	}
	return op, nil
}

// publish adds op, which gives ino the name of e. The same command removes the old file.
func (w *writer) publish(ctx context.Context, e *entry, ino cfs.Ino, op cfs.Op) {
	var ops []cfs.Op
	if old := cmp.Or(e.old, e.displaced); old != nil {
		ops = append(ops, removeOp(e.parent.ino, e.name(), old))
	}
	w.batch.add(ctx, step{e.path, e, append(ops, op), func(cfs.Ino) { e.ino = ino }})
}

// cleanUp deletes what a group has staged but not published, even if ctx has ended.
func (w *writer) cleanUp(ctx context.Context, group []*staged) error {
	for _, release := range w.releases {
		release()
	}
	w.releases = nil
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	for _, c := range group {
		switch {
		case c.hidden == 0 || isPublished(c.entry):
		case c.src.IsRegular():
			w.batch.add(ctx, step{path: c.path, ops: []cfs.Op{{Kind: cfs.OpRelease, Ino: c.hidden}}})
		default:
			w.batch.add(ctx, step{path: c.path, ops: []cfs.Op{removeOp(c.parent.ino, c.stagingName(), c.src)}})
		}
	}
	return w.batch.flush(ctx)
}

// removeOp returns the operation that removes a name of the same type as n.
func removeOp(dir cfs.Ino, name string, n *inode) cfs.Op {
	if n.IsDir() {
		return cfs.Op{Kind: cfs.OpRmdir, Dir: dir, Name: name}
	}
	return cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: name}
}
