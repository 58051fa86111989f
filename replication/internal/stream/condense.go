package stream

import (
	"cmp"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/merge"
)

// restageFactor bounds the cost of staging an edit, which rewrites the extent map of its file: the
// file may keep this many extents for each one of the edit, besides those of one command.
const restageFactor = 8

// condense makes steps fit one command by staging the content of the largest. If that is not
// enough, it changes nothing. The extents must be local.
func (a *Applier) condense(ctx context.Context, steps []merge.Step) error {
	ops := mergeOps(steps)
	if fitting(ops) == len(ops) {
		return nil
	}
	var largest []int
	for i := range ops {
		if len(ops[i].Extents) > 0 {
			largest = append(largest, i)
		}
	}
	slices.SortStableFunc(largest, func(i, k int) int { return cmp.Compare(extentBytes(ops[k].Extents), extentBytes(ops[i].Extents)) })
	var stages []cfs.Op
	condensed := slices.Clone(steps)
	err := a.view(func(local fsm.Replica) error {
		for ; len(largest) > 0 && fitting(ops) < len(ops); largest = largest[1:] {
			s := &condensed[largest[0]]
			if whole, ok := wholeContent(local, s); ok {
				stages = append(stages, stageOps(s.Ino, repl.Stage{Version: whole.Version, To: repl.NoCut}, whole.Extents)...)
				whole.Omitted, whole.Extents, s.Content = true, nil, whole
				ops[largest[0]] = mergeOp(s)
			}
		}
		return nil
	})
	if err != nil || fitting(ops) < len(ops) {
		return err
	}
	copy(steps, condensed)
	a.strayStages = true
	_, err = a.commitOps(ctx, stages, repl.Control{})
	return err
}

// wholeContent returns all content that a file has after a step. It reports false if the step
// changes too small a part of the file.
func wholeContent(local fsm.Replica, s *merge.Step) (*repl.Content, bool) {
	c := *s.Content
	if c.Whole {
		return &c, true
	}
	var stored []cfs.Extent
	for off, more := uint64(0), true; more && off < c.Cut; {
		var page []cfs.Extent
		var ok bool
		page, more, ok = local.Extents(s.Ino, c.Base, off, cfs.MaxCommandExtents)
		if stored = append(stored, page...); !ok || len(stored) > restageFactor*len(c.Extents)+cfs.MaxCommandExtents {
			return nil, false
		}
		if more = more && len(page) > 0; more {
			off = page[len(page)-1].End()
		}
	}
	return merge.ApplyEdit(stored, &c), true
}

// dropStrayStages drops the content that was staged for a plan that was never committed. It spares
// the stages while an inode is set aside, because its retry continues from them.
func (a *Applier) dropStrayStages(ctx context.Context) error {
	if !a.strayStages {
		return nil
	}
	var stray bool
	err := a.view(func(local fsm.Replica) error {
		a.strayStages = len(local.Stages()) > 0
		stray = a.strayStages && len(local.SetAside(0, 1)) == 0
		return nil
	})
	if err == nil && stray {
		_, err = a.commit(ctx, nil, repl.Control{DropStages: true})
	}
	return err
}
