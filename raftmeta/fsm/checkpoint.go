package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// MaxTrimmed bounds the rows of the delete feed that one cfs.OpCheckpoint drops. Like MaxFeed, it
// is part of the replicated behaviour.
const MaxTrimmed = 4096

// Checkpoint is the progress of background work that outlasts a change of leader.
type Checkpoint struct {
	// Trimmed is the position up to which the delete feed may be dropped. The newest row always
	// stays, so that a server of release 0.3.0 can detect a gap.
	Trimmed uint64
	// FeedExtra is how many rows the feed may have beyond MaxFeed.
	FeedExtra uint64
	// Sweep and Relocation are the files at which the restriper's scans resume, or 0.
	Sweep, Relocation cfs.Ino
}

// ReadCheckpoint returns the stored checkpoint, and the position of the feed's newest row.
func ReadCheckpoint(r Reader) (c Checkpoint, newest uint64, err error) {
	t := inspect(r)
	c = Checkpoint{
		Trimmed: t.Counter(schema.FeedFirst) - 1, FeedExtra: t.Counter(schema.FeedExtra),
		Sweep: cfs.Ino(t.Counter(schema.RestripeSweep)), Relocation: cfs.Ino(t.Counter(schema.RelocationSweep)),
	}
	return c, t.Counter(schema.FeedNext) - 1, t.Err()
}

// Op returns the operation that stores c.
func (c Checkpoint) Op() cfs.Op {
	value, _ := binary.Append(nil, binary.LittleEndian, c) // It fails only for types without a size.
	return cfs.Op{Kind: cfs.OpCheckpoint, Value: value}
}

func (t *tx) checkpoint(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if t.Level() < cfs.LevelCheckpoints {
		return cfs.Unsupported
	}
	var c Checkpoint
	if n, err := binary.Decode(op.Value, binary.LittleEndian, &c); err != nil || n != len(op.Value) || c.Trimmed >= t.Counter(schema.FeedNext) {
		return cfs.Invalid
	}
	t.editor().TrimFeed(c.Trimmed, MaxTrimmed)
	t.SetCounter(schema.FeedExtra, c.FeedExtra)
	t.SetCounter(schema.RestripeSweep, uint64(c.Sweep))
	t.SetCounter(schema.RelocationSweep, uint64(c.Relocation))
	return cfs.KindOK
}
