package stream

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// spoolEvery is how much copying an interruption can undo.
const spoolEvery = 500 * time.Millisecond

// spool commits copied stripes that no file refers to yet, as the stage of repl.SpoolIno. After an
// interruption, the next applier finds them by their origins. Below cfs.LevelSharing it is unused.
type spool struct {
	a   *Applier
	end uint64 // of the stage, or 0 if there is none
}

// save adds the fetches that have finished.
func (s *spool) save(ctx context.Context) error { return s.add(ctx, s.end, s.collect(false)) }

// trim drops the stripes that no transfer needs any more.
func (s *spool) trim(ctx context.Context) error {
	if s.end == 0 {
		return nil
	}
	xs, needed, have := s.collect(true), map[cfs.StripeID]bool{}, map[cfs.StripeID]bool{}
	for _, x := range xs {
		needed[x.Stripe] = true
	}
	surplus := false
	err := s.pages(repl.SpoolIno, func(page []cfs.Extent) error {
		for _, x := range page {
			have[x.Stripe], surplus = true, surplus || !needed[x.Stripe]
		}
		return nil
	})
	if err != nil || len(xs) > 0 && maps.Equal(have, needed) {
		return err
	}
	if err = s.add(ctx, 0, xs); surplus && s.end == dataBytes(xs) {
		s.a.copier.drops++
	}
	return err
}

// collect returns the stripes of the finished fetches that are in the spool, or are not yet.
func (s *spool) collect(spooled bool) (xs []cfs.Extent) {
	for _, f := range s.a.copier.fetches {
		// A fetch without a put may have found its stripes in the spool.
		if f.users > 0 && f.isDone() && f.err == nil && (f.spooled == spooled || spooled && f.put == nil) {
			xs, f.spooled = append(xs, f.local...), true
		}
	}
	return xs
}

// add stores extents from an offset of the stage on, which is 0 or its end.
func (s *spool) add(ctx context.Context, from uint64, xs []cfs.Extent) error {
	if !s.a.sharing || len(xs) == 0 && from == s.end {
		return nil
	}
	end := from
	for i := range xs {
		xs[i].Off, end = end, end+xs[i].Len
	}
	err := s.a.stageExtents(ctx, repl.SpoolIno, repl.Stage{From: from, To: end}, xs)
	if _, refused := errors.AsType[*refusal](err); refused {
		err = nil // The commit that needs those stripes has them copied again.
	}
	return cmp.Or(err, s.a.view(s.load))
}

func (s *spool) load(local fsm.Replica) error {
	s.end = local.Staged(repl.SpoolIno, cfs.Version{})
	return nil
}

// salvage adds the staged content of a file, before a stage of a newer version replaces it.
func (s *spool) salvage(ctx context.Context, i cfs.Ino) error {
	return s.pages(i, func(xs []cfs.Extent) error {
		return s.add(ctx, s.end, slices.DeleteFunc(xs, func(x cfs.Extent) bool { return !inStripe(x) }))
	})
}

// pages calls fn with the staged extents of an inode, a page at a time.
func (s *spool) pages(i cfs.Ino, fn func([]cfs.Extent) error) error {
	for off := uint64(0); ; {
		var xs []cfs.Extent
		err := s.a.view(func(local fsm.Replica) error {
			xs = local.StagedExtents(i, off)
			return nil
		})
		if err != nil || len(xs) == 0 {
			return err
		}
		off = xs[len(xs)-1].End()
		if err := fn(xs); err != nil {
			return err
		}
	}
}

// await starts a transfer and finishes it, saving what has arrived meanwhile.
func (s *spool) await(ctx context.Context, t *transfer) error {
	t.start()
	tick := time.NewTicker(spoolEvery)
	defer tick.Stop()
	for done := t.pending(); done != nil; done = t.pending() {
		select {
		case <-done:
		case <-tick.C:
			if err := s.save(ctx); err != nil {
				return err
			}
		}
	}
	if err := t.err(); err != nil {
		return s.interrupted(ctx, err)
	}
	t.finish()
	return nil
}

// interrupted saves what has arrived before an error, and returns that error. At a full site it
// also drops what an earlier applier has left and no transfer needs.
func (s *spool) interrupted(ctx context.Context, cause error) error {
	if ctx.Err() != nil {
		return cause
	}
	err := s.save(ctx)
	if full, ok := errors.AsType[*fullError](cause); ok && err == nil && !full.trimmed {
		full.trimmed, err = true, s.trim(ctx)
	}
	return cmp.Or(err, cause)
}
