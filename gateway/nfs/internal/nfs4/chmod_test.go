package nfs4_test

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/perm"
)

func TestAmbiguousChmodChangesNothing(t *testing.T) {
	c, root := start(t, options{}).mount("a")
	f, ctx, mount := c.create(root, "f"), t.Context(), env.Connect(t, client.Config{})
	ino, shared := c.ino(f.handle), perm.UserACL(0o600, 1002, perm.Read|perm.Write)
	must(t, mount.SetXattr(ctx, cfs.Cred{}, ino, cfs.XattrACLAccess, shared.Encode(), 0))
	wantMode := func(want uint32) {
		t.Helper()
		if a := value(mount.GetAttr(ctx, ino)); a.Mode&cfs.ModePerm != want || a.Size != 0 {
			t.Errorf("mode %o and size %d, want %o and 0", a.Mode&cfs.ModePerm, a.Size, want)
		}
	}

	withSize := attrs{proto.BitmapOf(proto.AttrSize, proto.AttrMode), []any{uint64(5), 0o700}}
	for _, change := range []attrs{attr(proto.AttrMode, 0o700), withSize} {
		c.want(nfsstat.ErrPerm, f.put(), setAttr(f.id, change))
		c.ok(f.put(), commit(new(uint64)))
		wantMode(0o660)
	}

	// "chmod go=" makes the file private, and "chmod 700" is then clear.
	for _, mode := range []int{0o600, 0o700} {
		c.ok(f.put(), setAttr(f.id, attr(proto.AttrMode, mode)))
		wantMode(uint32(mode))
	}
}
