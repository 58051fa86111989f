package fsm

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// scratchTest has the directory /dir.
type scratchTest struct {
	*harness
	s   cfs.SessionID
	dir cfs.Ino
}

func newScratchTest(t *testing.T) *scratchTest {
	h, s := newVolumesHarness(t)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelPolicies})
	return &scratchTest{h, s, h.mkdir(s, cfs.RootIno, "dir")}
}

func scratchOp(dir cfs.Ino, create bool) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: create, Flags: cfs.VolumeScratch}
}

// write creates /dir/f, and returns its stripe.
func (st *scratchTest) write() cfs.StripeRef {
	return st.writeStripe(st.s, st.do(st.s, createOp(st.dir, "f")).Results[0].Attr.Ino, 0, 100)
}

func (st *scratchTest) unlink() { st.do(st.s, cfs.Op{Kind: cfs.OpUnlink, Dir: st.dir, Name: "f"}) }

func (st *scratchTest) take(dir cfs.Ino, name, schedule string) cfs.Ino {
	return st.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dir, Name: name, NewName: schedule}).Results[0].Attr.Ino
}

func (st *scratchTest) drop(dir cfs.Ino, name string) {
	st.do(0, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: dir, Name: name})
}

func (st *scratchTest) wantStored(ref cfs.StripeRef, want bool) {
	st.t.Helper()
	st.reapAll()
	if st.wantSound(); (st.fate(ref) == cfs.FateLive) != want {
		st.t.Errorf("the stripe is %v, want stored = %t", st.fate(ref), want)
	}
}

func (st *scratchTest) lookup(dir cfs.Ino, name string) cfs.Attr {
	return st.read(&cfs.Query{Kind: cfs.QueryLookup, Dir: dir, Name: name, ExportRoot: cfs.RootIno}).Attr
}

func TestAncestorsLeaveScratchVolumeOut(t *testing.T) {
	st := newScratchTest(t)
	st.do(0, scratchOp(st.dir, true))
	ref := st.write()
	saved := st.lookup(st.take(cfs.RootIno, "s", ""), "dir")
	if !saved.LeftOut || st.lookup(saved.Ino, "f").Ino != 0 || st.lookup(st.dir, cfs.SnapshotsDirName).Ino != 0 {
		t.Errorf("the snapshot has %+v, its file, or a view in the volume", saved)
	}
	st.unlink()
	st.wantStored(ref, false)
}

func TestOwnAndFullSnapshotsKeepScratchData(t *testing.T) {
	for _, schedule := range []string{"", "sync/1"} {
		st := newScratchTest(t)
		st.do(0, scratchOp(st.dir, true))
		ref, owner := st.write(), st.dir
		if schedule != "" {
			owner = cfs.RootIno
		}
		st.take(cfs.RootIno, "before", "")
		root := st.take(owner, "s", schedule)
		st.take(cfs.RootIno, "after", "")
		if st.unlink(); owner != st.dir {
			root = st.lookup(root, "dir").Ino
		}
		if f := st.lookup(root, "f"); f.Size != 100 {
			t.Errorf("schedule %q: the snapshot has %+v", schedule, f)
		}
		st.wantStored(ref, true)
		st.drop(owner, "s")
		st.wantStored(ref, false)
	}
}

func TestEmptiedVolumeKeepsItsPastAsScratch(t *testing.T) {
	st := newScratchTest(t)
	st.do(0, cfs.Op{Kind: cfs.OpSetVolume, Ino: st.dir, Exclusive: true})
	ref := st.write()
	st.wantKind(cfs.NotEmpty, 0, scratchOp(st.dir, false))
	st.wantKind(cfs.Invalid, 0, scratchOp(cfs.RootIno, false))
	first := st.take(cfs.RootIno, "first", "")
	st.take(cfs.RootIno, "second", "")
	st.unlink()
	st.do(0, scratchOp(st.dir, false))
	st.drop(cfs.RootIno, "second")
	st.wantStored(ref, true)
	if f := st.lookup(st.lookup(first, "dir").Ino, "f"); f.Size != 100 {
		t.Errorf("the first snapshot has %+v", f)
	}
}

func TestRemovedScratchVolumeIsInLaterSnapshots(t *testing.T) {
	st := newScratchTest(t)
	st.do(0, scratchOp(st.dir, true))
	ref := st.write()
	before := st.take(cfs.RootIno, "before", "")
	st.do(0, cfs.Op{Kind: cfs.OpRemoveVolume, Ino: st.dir})
	after := st.take(cfs.RootIno, "after", "")
	st.unlink()
	st.wantStored(ref, true)
	if !st.lookup(before, "dir").LeftOut || st.lookup(st.lookup(after, "dir").Ino, "f").Size != 100 {
		t.Error("want the file only in the later snapshot")
	}
}
