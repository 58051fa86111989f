package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// maxStages bounds the inodes that have staged content.
const maxStages = 512

// nextMap returns an unused extent map of an inode.
func (t *tx) nextMap(n *schema.Inode) uint32 {
	used := max(n.Map, n.HighMap)
	if t.features().registers {
		s, _ := txn.Load(&t.View, schema.StageKey(n.Ino), schema.DecodeStage)
		used = max(used, s.Map)
		for _, k := range t.AllKeys(schema.Key(schema.PrefixQueue, uint64(n.Ino))) {
			used = max(used, schema.Uint32(k[len(k)-4:]))
		}
	}
	return used + 1
}

func (t *tx) stageExtents(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	var part repl.Stage
	switch {
	case !t.features().paired:
		return cfs.Unsupported
	case repl.Decode(op.Value, &part) != nil || !repl.ValidIno(op.Ino) || !inOrder(op.Extents, part.From, part.To):
		return cfs.Invalid
	}
	n, exists := t.inode(op.Ino)
	if !exists {
		n = t.absentInode(op.Ino)
		defer t.images.coverRows(n)()
	}
	s, ok := txn.Load(&t.View, schema.StageKey(op.Ino), schema.DecodeStage)
	switch {
	case part.From != 0 && (!ok || s.Version != part.Version || s.Next != part.From):
		return cfs.Conflict
	case !ok && len(t.AllKeys(schema.PairingKey(schema.PairingStage))) >= maxStages:
		return cfs.Overloaded
	}
	if len(op.Extents) > 0 {
		if k := t.stripes.admit(op); k != cfs.KindOK {
			return k
		}
	}
	if part.From == 0 {
		fresh := schema.Stage{Map: t.nextMap(n), Version: part.Version}
		if ok {
			t.dropMap(op.Ino, s.Map)
		}
		s = fresh
	}
	for i := range op.Extents {
		x := &op.Extents[i]
		t.set(schema.ExtentKey(op.Ino, s.Map, x.End()), t.Encode().Extent(x))
		s.Stored += x.Len
	}
	if s.Next = part.To; s.Next == 0 && t.features().sharing {
		t.del(schema.StageKey(op.Ino))
	} else {
		t.set(schema.StageKey(op.Ino), t.Encode().Stage(s))
	}
	return cfs.KindOK
}

// inOrder reports whether the extents are no holes, and lie in [from, to) in order.
func inOrder(xs []cfs.Extent, from, to uint64) bool {
	for i := range xs {
		if xs[i].Off < from || xs[i].Kind == cfs.ExtentHole {
			return false
		}
		from = xs[i].End()
	}
	return from <= to
}

// useStage makes the staged content that of the file.
func (t *tx) useStage(n *schema.Inode, version cfs.Version) cfs.Kind {
	s, ok := txn.Load(&t.View, schema.StageKey(n.Ino), schema.DecodeStage)
	if !ok || s.Version != version || s.Next != repl.NoCut {
		return cfs.Conflict
	}
	t.del(schema.StageKey(n.Ino))
	if t.dropMap(n.Ino, n.Map); n.Cut > 0 {
		t.dropMap(n.Ino, n.HighMap)
	}
	n.Map, n.Stored, n.Cut, n.HighMap = s.Map, s.Stored, 0, 0
	n.Hints &^= schema.SoleInline
	return cfs.KindOK
}

func (t *tx) dropStages(withSpool bool) {
	for _, key := range t.AllKeys(schema.PairingKey(schema.PairingStage)) {
		if !withSpool && bytes.Equal(key, schema.StageKey(repl.SpoolIno)) {
			continue
		}
		if s, ok := txn.Load(&t.View, key, schema.DecodeStage); ok && len(key) == 10 {
			t.queueMap(schema.InoAt(key, 2), s.Map)
		}
		t.del(key)
	}
}

// absentInode returns the record with which an inode of the other site starts. If a snapshot has an
// earlier life of it, every snapshot covers the new one, so that its rows do not show up there.
func (t *tx) absentInode(i cfs.Ino) *schema.Inode {
	n := &schema.Inode{Born: t.Index}
	n.Ino, n.Map = i, 1
	if t.features().snapshot != 0 && t.hasImage(schema.InodeKey(i), 0, schema.Forever) {
		n.Born, n.IsShared = 0, true
	}
	return n
}
