package nfs4_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/perm"
)

func TestDefaultACLOverridesUmask(t *testing.T) {
	s := start(t, options{})
	c, root := s.mount("a")
	masked := attr(proto.AttrModeUmask, 0o666, 0o027)
	createDir := func(a attrs) op { return newOp(proto.OpCreate, proto.TypeDir, "d", a).into(20, new(proto.Bitmap)) }
	c.want(nfsstat.ErrAttrNotSupp, putFH(root), createDir(masked))
	for _, c.minor = range []int{1, 2} {
		for _, list := range []proto.Attr{proto.AttrSupportedAttrs, proto.AttrSuppAttrExclCreat} {
			var set proto.Bitmap
			if c.ok(putFH(root), getAttr(list, &set)); set.Has(proto.AttrModeUmask) != (c.minor == 2) {
				t.Errorf("attribute %d of NFSv4.%d = %x", list, c.minor, set)
			}
		}
	}
	for _, invalid := range []op{
		getAttr(proto.AttrModeUmask), setAttr(proto.StateID{}, masked), createDir(attr(proto.AttrModeUmask, 0o666, 0o1000)),
		createDir(attrs{proto.BitmapOf(proto.AttrMode, proto.AttrModeUmask), []any{0o666, 0o666, 0}}),
	} {
		c.want(nfsstat.ErrInval, putFH(root), invalid)
	}

	var team []byte
	c.ok(putFH(root), mkdir("team"), getFH(&team))
	// The version, and the entries u::rwx, g::rwx and o::rx.
	acl := []byte{2, 0, 0, 0, 0x01, 0, 7, 0, 0, 0, 0, 0, 0x04, 0, 7, 0, 0, 0, 0, 0, 0x20, 0, 5, 0, 0, 0, 0, 0}
	must(t, s.cluster.SetXattr(t.Context(), cfs.Cred{}, c.ino(team), cfs.XattrACLDefault, acl, 0))
	for want, dir := range map[uint32][]byte{0o640: root, 0o664: team} {
		for i, create := range []op{
			createDir(masked),
			new(file).open("o", proto.ShareBoth, 0, true, proto.CreateUnchecked, masked, proto.ClaimNull, "f"),
			new(file).open("o", proto.ShareBoth, 0, true, proto.CreateExclusive41, uint64(1), masked, proto.ClaimNull, "x"),
		} {
			var mode uint32
			if c.ok(putFH(dir), create, getAttr(proto.AttrMode, &mode)); mode != want {
				t.Errorf("create %d: mode = %o, want %o", i, mode, want)
			}
		}
	}
}

type changeInfo struct {
	atomic        bool
	before, after uint64
}

func (i *changeInfo) read(r *xdr.Reader) { decode(r, &i.atomic, &i.before, &i.after) }

func TestChangeInfo(t *testing.T) { env.Simulate(t, testChangeInfo) }

func testChangeInfo(t *testing.T) {
	c, root := start(t, options{}).mount("a")
	f, save := c.create(root, "f"), newOp(proto.OpSaveFH)
	var got changeInfo
	for i, ops := range [][]op{
		{mkdir("d").into(got.read, new(proto.Bitmap))},
		{f.open("o", proto.ShareBoth, 0, true, proto.CreateUnchecked, attrs{}, proto.ClaimNull, "g").into(16, got.read, 4, new(proto.Bitmap), 4)},
		{f.put(), save, putFH(root), newOp(proto.OpLink, "h").into(got.read)},
		{save, newOp(proto.OpRename, "h", "i").into(20, got.read)},
		{remove("i").into(got.read)},
	} {
		want := changeInfo{atomic: true}
		c.ok(append([]op{putFH(root), getAttr(proto.AttrChange, &want.before)}, ops...)...)
		if c.ok(putFH(root), getAttr(proto.AttrChange, &want.after)); got != want || got.before == got.after {
			t.Errorf("change %d: %+v, want %+v", i, got, want)
		}
	}

	// A mount changes the directory at about the same time. A client that trusts the pair must
	// still notice that.
	mount, dir, overlaps := env.Connect(t, client.Config{}), c.ino(root), 0
	for i := range 20 {
		var before, after uint64
		var wg sync.WaitGroup
		c.ok(putFH(root), getAttr(proto.AttrChange, &before))
		wg.Go(func() {
			value(mount.Create(t.Context(), cfs.Cred{Enforce: true}, dir, fmt.Sprint("m", i), cfs.ModeDir, 0, "", true))
		})
		time.Sleep(time.Duration(i) * 10 * time.Microsecond)
		c.ok(putFH(root), mkdir(fmt.Sprint(i)).into(got.read, new(proto.Bitmap)))
		wg.Wait()
		if c.ok(putFH(root), getAttr(proto.AttrChange, &after)); got.before == before && got.after == after {
			if overlaps++; got.atomic {
				t.Errorf("round %d: an atomic pair spans the mount's change", i)
			}
		}
	}
	if overlaps == 0 {
		t.Error("no changes overlapped")
	}
}

func TestModeOfFileWithACLIsSafeToCopy(t *testing.T) {
	s := start(t, options{})
	c, root := s.mount("a")
	f := c.create(root, "f")
	acl := perm.UserACL(0o600, 1001, perm.Read|perm.Write).Encode()
	must(t, s.cluster.SetXattr(t.Context(), cfs.Cred{}, c.ino(f.handle), cfs.XattrACLAccess, acl, 0))
	var mode, listed uint32
	c.ok(f.put(), getAttr(proto.AttrMode, &mode))
	c.ok(putFH(root), newOp(proto.OpReadDir, uint64(0), uint64(0), 4096, 4096, proto.BitmapOf(proto.AttrMode)).
		into(8+4+8, new(string), new(proto.Bitmap), 4, &listed, 8))
	if mode != 0o600 || listed != 0o600 {
		t.Errorf("GETATTR shows mode %o and READDIR %o, want 600", mode, listed)
	}
}
