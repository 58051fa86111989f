package fsm

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/check"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// tableReads counts the gets and scans of each table.
type tableReads struct {
	*memKV
	of map[byte]int
}

func (r tableReads) Get(key []byte) ([]byte, bool, error) {
	r.of[key[0]]++
	return r.memKV.Get(key)
}

func (r tableReads) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	r.of[lo[0]]++
	return r.memKV.Scan(lo, hi, fn)
}

// unlinkReads unlinks a name in the root, and returns its reads of extents and of attributes.
func (h *harness) unlinkReads(s cfs.SessionID, name string) (extents, xattrs int) {
	h.t.Helper()
	reads := tableReads{h.kv, map[byte]int{}}
	h.index++
	h.seq[s]++
	cmd := &cfs.Command{Session: s, Seq: h.seq[s], Ops: []cfs.Op{{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: name}}}
	if r, err := h.m.Apply(reads, h.index, h.now, cmd); err != nil || r.Kind != cfs.KindOK {
		h.t.Fatalf("unlink %s: %v, %+v", name, err, r)
	}
	return reads.of[schema.PrefixExtent], reads.of[schema.PrefixXattr]
}

func newContainedHarness(t *testing.T) (*harness, cfs.SessionID) {
	h := newHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
	h.reapAll()
	return h, h.open("s")
}

func TestUnlinkReadsOnlyRowsThatHintsDoNotDescribe(t *testing.T) {
	write := func(xs ...cfs.Extent) cfs.Op { return cfs.Op{Kind: cfs.OpWrite, Extents: xs} }
	truncate := func(size uint64) cfs.Op {
		return cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetSize, Attr: cfs.Attr{Size: size}}
	}
	data := write(inline(0, "some data"))
	for _, c := range []struct {
		name            string
		ops             []cfs.Op
		extents, xattrs bool // the unlink reads them
	}{
		{name: "empty"},
		{name: "written once", ops: []cfs.Op{data}},
		{name: "overwritten", ops: []cfs.Op{data, write(inline(0, "other, longer data"))}},
		{name: "shortened", ops: []cfs.Op{data, truncate(4)}},
		{name: "extended by a hole", ops: []cfs.Op{data, truncate(1000)}},
		{name: "emptied", ops: []cfs.Op{data, truncate(0)}},
		{name: "appended", ops: []cfs.Op{data, write(inline(9, "more"))}, extents: true},
		{name: "changed inside", ops: []cfs.Op{data, write(inline(2, "x"))}, extents: true},
		{name: "start punched", ops: []cfs.Op{data, write(cfs.Extent{Len: 3, Kind: cfs.ExtentHole})}, extents: true},
		{name: "allocated", ops: []cfs.Op{write(cfs.Extent{Len: 3, Kind: cfs.ExtentUnwritten})}, extents: true},
		{name: "with an attribute", ops: []cfs.Op{data, {Kind: cfs.OpSetXattr, Name: "user.x", Value: []byte("v")}}, xattrs: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			h, s := newContainedHarness(t)
			i := h.create(s, "f")
			for _, op := range c.ops {
				op.Ino = i
				h.do(s, op)
				h.wantSound()
			}
			if extents, xattrs := h.unlinkReads(s, "f"); extents > 0 != c.extents || xattrs > 0 != c.xattrs {
				t.Errorf("the unlink read extents %d times and attributes %d times", extents, xattrs)
			}
			h.leftOver(string([]byte{schema.PrefixExtent, schema.PrefixXattr}))
			h.wantSound()
		})
	}
}

// The inodes of an earlier level have no hints, which must not be taken to mean that they have no
// rows.
func TestUnlinkOfInodeWithoutHints(t *testing.T) {
	h := newHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment - 1})
	h.reapAll()
	s := h.open("s")
	i := h.create(s, "f")
	h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: []cfs.Extent{inline(0, "data")}},
		cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: "user.x", Value: []byte("v")})
	if n, _ := newTx(h.kv, 0).inode(i); n.Hints != 0 {
		t.Errorf("an inode has hints %d below their level", n.Hints)
	}
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelContainment})
	h.do(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetMode, Attr: cfs.Attr{Mode: 0o600}})
	h.unlinkReads(s, "f")
	h.leftOver(string([]byte{schema.PrefixExtent, schema.PrefixXattr}))
	h.wantSound()
}

func TestCheckFindsFalseHints(t *testing.T) {
	for hint, want := range map[schema.Hints]string{schema.NoXattrs: "flagged as having none", schema.SoleInline: "one inline extent"} {
		h, s := newContainedHarness(t)
		i := h.create(s, "f")
		h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: []cfs.Extent{inline(0, "a"), inline(1, "b")}},
			cfs.Op{Kind: cfs.OpSetXattr, Ino: i, Name: "user.x", Value: []byte("v")})
		n, _ := newTx(h.kv, 0).inode(i)
		n.Hints = hint
		if err := h.kv.Set(schema.InodeKey(i), schema.EncodeInode(n)); err != nil {
			t.Fatal(err)
		}
		r, err := check.Run(h.kv, checkBatch)
		if err != nil || !strings.Contains(strings.Join(r.Examples, "\n"), want) {
			t.Errorf("hint %d: got %v, %+v; want %q", hint, err, r, want)
		}
	}
}
