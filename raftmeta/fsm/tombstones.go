package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// A tombstone is the version of a link or an extended attribute that was removed while the site was
// paired. Without it, an older value from the other site would bring it back. Tombstones are
// collected once a barrier has made a round trip through both outboxes, and never by age.
const (
	// sweepBatch is the number of tombstones that one OpReap examines.
	sweepBatch = 1024
)

func (rw *registerWriter) setTombstone(key []byte, version cfs.Version, saw [2]uint64) {
	if _, ok := rw.Get(key); !ok {
		rw.AddCounter(schema.Tombstones, 1)
	}
	rw.Put(key, rw.Encode().Tombstone(schema.Tombstone{Index: rw.Index, Version: version, Saw: saw}))
}

func (rw *registerWriter) dropTombstone(key []byte) {
	if _, ok := rw.Get(key); ok {
		rw.AddCounter(schema.Tombstones, ^uint64(0))
		rw.Delete(key)
	}
}

func (rw *registerWriter) setLinkTombstone(i cfs.Ino, l *repl.Link) {
	rw.setTombstone(schema.LinkTombstoneKey(i, l.ID), l.Version, l.Saw)
}

// setXattrVersion stores the version of an extended attribute, as a tombstone if it was removed.
func (rw *registerWriter) setXattrVersion(i cfs.Ino, x *repl.Xattr) {
	if !x.Removed {
		rw.Put(schema.XattrVersionKey(i, x.Name), rw.Encode().Version(&x.Version))
		rw.dropTombstone(schema.XattrTombstoneKey(i, x.Name))
		return
	}
	if rw.Delete(schema.XattrVersionKey(i, x.Name)); rw.features().paired {
		rw.setTombstone(schema.XattrTombstoneKey(i, x.Name), x.Version, [2]uint64{})
	}
}

// dropXattrVersion deletes the version of the attribute with a key, whose inode is gone.
func (rw *registerWriter) dropXattrVersion(key []byte) {
	if rw.features().registers {
		rw.Delete(append([]byte{schema.PrefixXattrVersion}, key[1:]...))
	}
}

// tombstones calls fn with the tombstones in [lo, hi) until it returns false.
func (vw *view) tombstones(lo, hi []byte, fn func(key []byte, s schema.Tombstone) bool) {
	if vw.Counter(schema.Tombstones) == 0 {
		return
	}
	vw.Scan(lo, hi, func(k, v []byte) bool {
		s, ok := schema.DecodeTombstone(v)
		if !ok || !schema.ValidTombstoneKey(k) {
			vw.Corrupt(k)
			return false
		}
		return fn(k, s)
	})
}

// collectTombstones starts deleting the tombstones below an index. OpReap finishes that.
func (rw *registerWriter) collectTombstones(below uint64) {
	old, _ := txn.Load(&rw.View, schema.SweepKey(), schema.DecodeSweep)
	rw.Put(schema.SweepKey(), rw.Encode().Sweep(schema.Sweep{Below: max(below, old.Below), Next: []byte{schema.PrefixTombstone}}))
	rw.sweepTombstones()
}

func (rw *registerWriter) sweepTombstones() {
	s, ok := txn.Load(&rw.View, schema.SweepKey(), schema.DecodeSweep)
	if !ok {
		return
	}
	var old [][]byte
	from, looks := s.Next, 0
	s.Next = nil
	rw.tombstones(from, []byte{schema.PrefixTombstone + 1}, func(k []byte, stone schema.Tombstone) bool {
		if looks++; looks > sweepBatch {
			s.Next = bytes.Clone(k)
		} else if stone.Index < s.Below {
			old = append(old, bytes.Clone(k))
		}
		return s.Next == nil
	})
	for _, k := range old {
		rw.Delete(k)
	}
	if rw.AddCounter(schema.Tombstones, -uint64(len(old))); s.Next == nil {
		rw.Delete(schema.SweepKey())
		return
	}
	rw.Put(schema.SweepKey(), rw.Encode().Sweep(s))
}
