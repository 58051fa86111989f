package treecopy

import (
	"cmp"
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// maxCommandOps is the state machine's limit on the operations of a command.
const maxCommandOps = 256

// maxCommandBytes bounds the names, values and inline data of a command, unless one step has more.
// It is below the 1 MiB up to which replication sends a command's new files with their names.
const maxCommandBytes = 768 << 10

// step is a series of operations that take effect together.
type step struct {
	path string // for errors
	// entry, if set, is the name that the step is for. The step is dropped once that has failed.
	entry *entry
	ops   []cfs.Op
	done  func(cfs.Ino) // if set, it gets the inode in the result of the last operation
}

// batch packs steps into commands. After an error, it drops further steps until flush returns it.
type batch struct {
	s *session
	// tolerate, if set, reports whether the batch goes on after the refusal of an entry's step.
	tolerate func(*entry, error) bool

	steps               []step
	ops, extents, bytes int
	err                 error
}

// add appends a step, after it has committed the earlier ones if the command is full. A step with
// more than maxCommandOps operations is split.
func (b *batch) add(ctx context.Context, s step) {
	for ; len(s.ops) > maxCommandOps; s.ops = s.ops[maxCommandOps:] {
		b.add(ctx, step{path: s.path, entry: s.entry, ops: s.ops[:maxCommandOps]})
	}
	extents, bytes := 0, 0
	for i := range s.ops {
		op := &s.ops[i]
		extents += len(op.Extents)
		bytes += len(op.Name) + len(op.NewName) + len(op.Value)
		for _, x := range op.Extents {
			bytes += len(x.Inline)
		}
	}
	if b.ops+len(s.ops) > maxCommandOps || b.extents+extents > cfs.MaxCommandExtents || b.bytes+bytes > maxCommandBytes {
		b.err = b.flush(ctx)
	}
	if b.err == nil {
		b.steps = append(b.steps, s)
		b.ops, b.extents, b.bytes = b.ops+len(s.ops), b.extents+extents, b.bytes+bytes
	}
}

// flush commits the steps up to the first whose failure is not tolerated, and empties the batch.
func (b *batch) flush(ctx context.Context) error {
	steps, err := b.steps, b.err
	*b = batch{s: b.s, tolerate: b.tolerate}
	return cmp.Or(err, b.commit(ctx, steps))
}

func (b *batch) commit(ctx context.Context, steps []step) error {
	steps = slices.DeleteFunc(steps, func(s step) bool { return s.entry != nil && s.entry.failure != nil })
	if len(steps) == 0 {
		return nil
	}
	var ops []cfs.Op
	lastOp := make([]int, len(steps))
	for i, s := range steps {
		ops = append(ops, s.ops...)
		lastOp[i] = len(ops) - 1
	}
	reply, err := b.s.Submit(ctx, ops)
	if err != nil {
		return err
	}
	if reply.Kind != cfs.KindOK { // The whole command has been undone.
		i, _ := slices.BinarySearch(lastOp, int(reply.Failed))
		if err := b.commit(ctx, steps[:i]); err != nil {
			return err
		}
		refusal := pathError(steps[i].path, cfs.E(ops[reply.Failed].Kind.String(), reply.Kind, nil))
		if steps[i].entry == nil || !b.tolerate(steps[i].entry, refusal) {
			return refusal
		}
		return b.commit(ctx, steps[i+1:])
	}
	for i, s := range steps {
		if s.done != nil {
			s.done(reply.Results[lastOp[i]].Attr.Ino)
		}
	}
	return nil
}
