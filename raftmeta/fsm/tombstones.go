package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// A tombstone is the version of a link or an extended attribute that was removed while the site was
// paired. Without it, an older value from the other site would bring it back. Tombstones are
// collected once a barrier has made a round trip through both outboxes, and never by age.
const (
	// sweepBatch is the number of tombstones that one OpReap examines.
	sweepBatch = 1024
)

func (t *tx) setTombstone(key []byte, version cfs.Version, saw [2]uint64) {
	if _, ok := t.get(key); !ok {
		t.addMark(schema.Tombstones, 1)
	}
	t.set(key, t.encode().Tombstone(schema.Tombstone{t.index, version, saw}))
}

func (t *tx) dropTombstone(key []byte) {
	if _, ok := t.get(key); ok {
		t.addMark(schema.Tombstones, ^uint64(0))
		t.del(key)
	}
}

func (t *tx) setLinkTombstone(i cfs.Ino, l *repl.Link) {
	t.setTombstone(schema.LinkTombstoneKey(i, l.ID), l.Version, l.Saw)
}

// setXattrVersion stores the version of an extended attribute, as a tombstone if it was removed.
func (t *tx) setXattrVersion(i cfs.Ino, x *repl.Xattr) {
	if !x.Removed {
		t.set(schema.XattrVersionKey(i, x.Name), t.encode().Version(&x.Version))
		t.dropTombstone(schema.XattrTombstoneKey(i, x.Name))
		return
	}
	if t.del(schema.XattrVersionKey(i, x.Name)); t.features().paired {
		t.setTombstone(schema.XattrTombstoneKey(i, x.Name), x.Version, [2]uint64{})
	}
}

// dropXattrVersion deletes the version of the attribute with a key, whose inode is gone.
func (t *tx) dropXattrVersion(key []byte) {
	if t.features().registers {
		t.del(append([]byte{schema.PrefixXattrVersion}, key[1:]...))
	}
}

// tombstones calls fn with the tombstones in [lo, hi) until it returns false.
func (t *tx) tombstones(lo, hi []byte, fn func(key []byte, s schema.Tombstone) bool) {
	if t.mark(schema.Tombstones) == 0 {
		return
	}
	t.scan(lo, hi, func(k, v []byte) bool {
		s, ok := schema.DecodeTombstone(v)
		if !ok || !schema.ValidTombstoneKey(k) {
			t.corrupt(k)
			return false
		}
		return fn(k, s)
	})
}

// collectTombstones starts deleting the tombstones below an index. OpReap finishes that.
func (t *tx) collectTombstones(below uint64) {
	old, _ := load(t, schema.SweepKey(), schema.DecodeSweep)
	t.set(schema.SweepKey(), t.encode().Sweep(schema.Sweep{max(below, old.Below), []byte{schema.PrefixTombstone}}))
	t.sweepTombstones()
}

func (t *tx) sweepTombstones() {
	s, ok := load(t, schema.SweepKey(), schema.DecodeSweep)
	if !ok {
		return
	}
	var old [][]byte
	from, looks := s.Next, 0
	s.Next = nil
	t.tombstones(from, []byte{schema.PrefixTombstone + 1}, func(k []byte, stone schema.Tombstone) bool {
		if looks++; looks > sweepBatch {
			s.Next = bytes.Clone(k)
		} else if stone.Index < s.Below {
			old = append(old, bytes.Clone(k))
		}
		return s.Next == nil
	})
	for _, k := range old {
		t.del(k)
	}
	if t.addMark(schema.Tombstones, -uint64(len(old))); s.Next == nil {
		t.del(schema.SweepKey())
		return
	}
	t.set(schema.SweepKey(), t.encode().Sweep(s))
}
