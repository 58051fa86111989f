package fsm

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestDigest(t *testing.T) {
	h := newHarness(t)
	s := h.open("gateway")
	setDigest := func(ino cfs.Ino) cfs.Op {
		return cfs.Op{Kind: cfs.OpSetXattr, Ino: ino, Name: cfs.XattrDigest, Value: []byte("md5")}
	}
	tmpfile := func() cfs.Ino {
		return h.do(s, cfs.Op{Kind: cfs.OpCreate, Dir: cfs.RootIno, Hold: true, Attr: cfs.Attr{Mode: cfs.ModeRegular | 0o666}}).Results[0].Attr.Ino
	}
	h.refused(cfs.Unsupported, 0, &cfs.Command{Session: s, Ops: []cfs.Op{setDigest(tmpfile())}})
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelObjects})
	h.refused(cfs.Permission, 0, &cfs.Command{Session: s, Ops: []cfs.Op{setDigest(h.create(s, "named"))}})
	h.refused(cfs.Permission, 0, &cfs.Command{Session: s, Cred: cfs.Cred{UID: 5, Enforce: true}, Ops: []cfs.Op{setDigest(tmpfile())}})

	for _, c := range []struct {
		name string
		op   cfs.Op
		want cfs.Kind
	}{
		{"chmod", cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetMode | cfs.SetMtime}, cfs.KindOK},
		{"xattr", cfs.Op{Kind: cfs.OpSetXattr, Name: "user.x"}, cfs.KindOK},
		{"write", cfs.Op{Kind: cfs.OpWrite, Extents: []cfs.Extent{inline(0, "new")}}, cfs.NoAttr},
		{"hole", cfs.Op{Kind: cfs.OpWrite, Extents: []cfs.Extent{{Len: 1, Kind: cfs.ExtentHole}}}, cfs.NoAttr},
		{"truncate", cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetSize}, cfs.NoAttr},
		{"unlink", cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "unlink"}, cfs.Stale},
	} {
		ino := tmpfile()
		h.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: ino, Extents: []cfs.Extent{inline(0, "old")}},
			setDigest(ino), cfs.Op{Kind: cfs.OpLink, Ino: ino, Dir: cfs.RootIno, Name: c.name})
		h.wantConsistent()
		if names := h.read(&cfs.Query{Kind: cfs.QueryListXattr, Ino: ino}).Names; len(names) != 0 {
			t.Errorf("listed %q", names)
		}
		c.op.Ino = ino
		h.do(s, c.op)
		h.wantConsistent()
		if got := h.read(&cfs.Query{Kind: cfs.QueryGetXattr, Ino: ino, Name: cfs.XattrDigest}).Kind; got != c.want {
			t.Errorf("digest after %s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestAccessKeyOperations(t *testing.T) {
	h := newHarness(t)
	add := func(id, secret string) cfs.Op { return AddAccessKeyOp(&cfs.AccessKey{ID: id, Secret: secret}) }
	refused := func(want cfs.Kind, op cfs.Op) {
		t.Helper()
		h.refused(want, 0, &cfs.Command{Ops: []cfs.Op{op}})
	}
	refused(cfs.Unsupported, add("A", "secret"))
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelObjects})
	h.do(0, add("A", "secret"), add("A", "secret"), add("B", "secret"))
	refused(cfs.Exists, add("A", "other"))
	refused(cfs.Invalid, add("C", ""))
	refused(cfs.Invalid, add("C/", "secret"))
	h.wantConsistent()
	remove := cfs.Op{Kind: cfs.OpRemoveAccessKey, Name: "A"}
	h.do(0, remove)
	refused(cfs.NotFound, remove)
}
