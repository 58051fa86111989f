package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// maxStages bounds the inodes that have staged content.
const maxStages = 512

// stage is content that is being copied into a hidden extent map. Its inode need not exist yet.
type stage struct {
	m       uint32
	version cfs.Version
	next    uint64 // see repl.Stage.To
	stored  uint64
}

func stageKey(i cfs.Ino) []byte { return subKey(prefixPairing, pairingStage, uint64(i)) }

func (e *enc) stage(s stage) []byte {
	e.u32(s.m)
	e.version(&s.version)
	e.u64(s.next)
	e.u64(s.stored)
	return e.b
}

func decodeStage(b []byte) (stage, bool) {
	d := newDec(b)
	s := stage{d.u32(), d.version(), d.u64(), d.u64()}
	return s, d.ok() && s.m > 1
}

// nextMap returns an unused extent map of an inode.
func (t *tx) nextMap(n *inode) uint32 {
	used := max(n.Map, n.high)
	if t.features().registers {
		s, _ := load(t, stageKey(n.Ino), decodeStage)
		used = max(used, s.m)
		for _, k := range t.allKeys(key1(prefixQueue, uint64(n.Ino))) {
			used = max(used, u32of(k[len(k)-4:]))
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
		defer t.coverRows(n)()
	}
	s, ok := load(t, stageKey(op.Ino), decodeStage)
	switch {
	case part.From != 0 && (!ok || s.version != part.Version || s.next != part.From):
		return cfs.Conflict
	case !ok && len(t.allKeys(pairingKey(pairingStage))) >= maxStages:
		return cfs.Overloaded
	}
	if len(op.Extents) > 0 {
		if k := t.takeExtents(op); k != cfs.KindOK {
			return k
		}
	}
	if part.From == 0 {
		fresh := stage{m: t.nextMap(n), version: part.Version}
		if ok {
			t.dropMap(op.Ino, s.m)
		}
		s = fresh
	}
	for i := range op.Extents {
		x := &op.Extents[i]
		t.set(extentKey(op.Ino, s.m, x.End()), t.encode().extent(x))
		s.stored += x.Len
	}
	if s.next = part.To; s.next == 0 && t.features().sharing {
		t.del(stageKey(op.Ino))
	} else {
		t.set(stageKey(op.Ino), t.encode().stage(s))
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
func (t *tx) useStage(n *inode, version cfs.Version) cfs.Kind {
	s, ok := load(t, stageKey(n.Ino), decodeStage)
	if !ok || s.version != version || s.next != repl.NoCut {
		return cfs.Conflict
	}
	t.del(stageKey(n.Ino))
	if t.dropMap(n.Ino, n.Map); n.cut > 0 {
		t.dropMap(n.Ino, n.high)
	}
	n.Map, n.stored, n.cut, n.high = s.m, s.stored, 0, 0
	return cfs.KindOK
}

func (t *tx) dropStages(withSpool bool) {
	for _, key := range t.allKeys(pairingKey(pairingStage)) {
		if !withSpool && bytes.Equal(key, stageKey(repl.SpoolIno)) {
			continue
		}
		if s, ok := load(t, key, decodeStage); ok && len(key) == 10 {
			t.queueMap(cfs.Ino(u64of(key[2:])), s.m)
		}
		t.del(key)
	}
}

// absentInode returns the record with which an inode of the other site starts. If a snapshot has an
// earlier life of it, every snapshot covers the new one, so that its rows do not show up there.
func (t *tx) absentInode(i cfs.Ino) *inode {
	n := &inode{born: t.index}
	n.Ino, n.Map = i, 1
	if t.features().snapshot != 0 && t.hasImage(inodeKey(i), 0, forever) {
		n.born, n.isShared = 0, true
	}
	return n
}

// coverRows makes snapshots preserve the rows of an inode that is not stored yet, until done is
// called.
func (t *tx) coverRows(n *inode) (done func()) {
	t.dying.ino, t.dying.cover = n.Ino, n.cover()
	return func() { t.dying.ino = 0 }
}
