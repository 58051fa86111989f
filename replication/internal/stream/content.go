package stream

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/merge"
)

// plannedData is a plan whose content is still the peer's.
type plannedData struct {
	steps   []merge.Step
	origins origins
	compare bool // whole files may have the bytes of the local ones
	final   repl.Control
	// condense lets the plan stage content in order to fit one command.
	condense bool
	guard    splitGuard // may be nil
}

// apply copies the data of a plan and commits it. It returns the log index, and when the data had
// arrived.
func (a *Applier) apply(ctx context.Context, p plannedData) (index uint64, copied time.Time, err error) {
	var lists []wanted
	for i := range p.steps {
		if s := &p.steps[i]; s.Source.Peer && slices.ContainsFunc(s.Content.Extents, inStripe) {
			lists = append(lists, wantedBy(s, &s.Content.Extents, p.origins, p.compare))
		}
	}
	t, err := a.copy(ctx, lists...)
	defer t.release()
	if err != nil {
		return 0, copied, err
	}
	copied = a.Now()
	if t.reuses && slices.ContainsFunc(p.steps, mayFreeStripes) && len(p.steps) > 1 {
		err = a.spool.save(ctx) // One step may remove the last reference that a later one shares.
	}
	if err == nil && p.condense {
		err = a.condense(ctx, p.steps)
	}
	if err == nil {
		p.steps, err = a.fitSteps(ctx, p.steps)
	}
	if err == nil {
		index, err = a.commitGuarded(ctx, mergeOps(p.steps), p.final, p.guard)
	}
	a.passedSpool = a.passedSpool || err == nil && t.copies
	return index, copied, err
}

func mayFreeStripes(s merge.Step) bool {
	return s.Birth == nil && (s.Content != nil || s.From.Dir != 0 && !s.Links[0].Live())
}

func wantedBy(s *merge.Step, xs *[]cfs.Extent, o origins, compare bool) wanted {
	w := wanted{ino: s.Ino, xs: xs, origins: o}
	if compare && s.Birth == nil {
		w.base = &s.Content.Base
	}
	return w
}

// copy replaces the peer's extents in lists by local ones. The caller must release the transfer,
// also after an error.
func (a *Applier) copy(ctx context.Context, lists ...wanted) (*transfer, error) {
	t := a.copier.newTransfer(ctx)
	if len(lists) == 0 {
		return t, nil
	}
	err := a.view(func(local fsm.Replica) error {
		for _, w := range lists {
			t.add(local, w)
		}
		return nil
	})
	if err != nil {
		return t, err
	}
	return t, a.spool.await(ctx, t)
}

// commandSized splits extents into lists that each fit one command. It returns at least one.
func commandSized(xs []cfs.Extent) (lists [][]cfs.Extent) {
	for n, size := 0, 0; n < len(xs); n++ {
		if n == cfs.MaxCommandExtents || size > maxCommandBytes {
			lists, xs, n, size = append(lists, xs[:n]), xs[n:], 0, 0
		}
		size += extentBytes(xs[n : n+1])
	}
	return append(lists, xs)
}

// fitSteps stages whole content that exceeds one command, and splits such an edit. Only its last
// part advances the version, so that an interrupted edit is applied again.
func (a *Applier) fitSteps(ctx context.Context, steps []merge.Step) (out []merge.Step, err error) {
	for _, s := range steps {
		if c := s.Content; c != nil {
			lists := commandSized(c.Extents)
			if len(lists) > 1 && c.Whole {
				a.strayStages = true
				if err := a.stageExtents(ctx, s.Ino, repl.Stage{Version: c.Version, To: repl.NoCut}, c.Extents); err != nil {
					return nil, err
				}
				c.Omitted, lists = true, commandSized(nil)
			}
			for ; len(lists) > 1; lists, c.Cut = lists[1:], repl.NoCut {
				edit := &repl.Content{Version: c.Base, Base: c.Base, Cut: c.Cut, Size: c.Size, Extents: lists[0]}
				out = append(out, merge.Step{Step: repl.Step{Inode: repl.Inode{Ino: s.Ino, Content: edit}}})
			}
			c.Extents = lists[0]
		}
		out = append(out, s)
	}
	return out, nil
}

// stageExtents adds local extents to the stage of an inode.
func (a *Applier) stageExtents(ctx context.Context, i cfs.Ino, all repl.Stage, xs []cfs.Extent) error {
	_, err := a.commitOps(ctx, stageOps(i, all, xs), repl.Control{})
	return err
}

func stageOps(i cfs.Ino, all repl.Stage, xs []cfs.Extent) (ops []cfs.Op) {
	lists := commandSized(xs)
	for k, list := range lists {
		part := all
		if k < len(lists)-1 {
			part.To = list[len(list)-1].End()
		}
		ops, all.From = append(ops, cfs.Op{Kind: cfs.OpStage, Ino: i, Value: repl.Encode(&part), Extents: list}), part.To
	}
	return ops
}

// stage copies the content of a step into the hidden map of its inode, a page of extents at a time.
// It continues where an earlier attempt at the same version has stopped.
func (j *job) stage(ctx context.Context, s *merge.Step) error {
	j.staged = true
	part := repl.Stage{Version: s.Content.Version}
	err := j.view(func(r fsm.Replica) error {
		part.From = r.Staged(s.Ino, part.Version)
		return nil
	})
	if err == nil && part.From == 0 {
		err = j.spool.salvage(ctx, s.Ino)
	}
	for ; err == nil && part.From != repl.NoCut; part.From = part.To {
		var page *response
		if page, err = j.nextExtents(ctx, s, part.From); err != nil {
			break
		}
		if part.To = repl.NoCut; page.more {
			part.To = page.extents[len(page.extents)-1].End()
		}
		err = j.stagePage(ctx, s, part, page)
	}
	return err
}

func (j *job) stagePage(ctx context.Context, s *merge.Step, part repl.Stage, page *response) error {
	if s.Source.Peer {
		t, err := j.copy(ctx, wantedBy(s, &page.extents, originsOf(page), true))
		defer t.release()
		if err != nil {
			return err
		}
		j.passedSpool = j.passedSpool || t.copies
	}
	return j.stageExtents(ctx, s.Ino, part, page.extents)
}

// nextExtents returns the extents of a step's content from an offset on, and whether there are
// more.
func (j *job) nextExtents(ctx context.Context, s *merge.Step, off uint64) (*response, error) {
	if !s.Source.Peer {
		page := &response{}
		return page, j.view(func(r fsm.Replica) error {
			var ok bool
			if page.extents, page.more, ok = r.Extents(s.Source.CopyOf, s.Source.Version, off, cfs.MaxCommandExtents); !ok {
				return &refusal{kind: cfs.Conflict, ino: s.Source.CopyOf}
			}
			return nil
		})
	}
	resp, err := j.call(ctx, &request{verb: verbExtents, ino: s.Ino, have: []cfs.Version{s.Content.Version}, position: off})
	switch {
	case err != nil:
		return nil, blame(s.Ino, err)
	case len(resp.extents) > extentPage || !repl.ValidExtents(resp.extents) || resp.more && (len(resp.extents) == 0 || resp.extents[len(resp.extents)-1].End() <= off):
		return nil, &inodeError{s.Ino, cfs.Errorf("", cfs.BadRequest, "the other site returned invalid extents")}
	}
	return resp, nil
}
