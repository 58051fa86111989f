package nfs4_test

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

func TestExtendedAttributes(t *testing.T) {
	s := start(t, options{})
	c, root := s.mount("a")
	f := c.create(root, "f")
	set := func(option int, name, value string) op { return newOp(proto.OpSetXattr, option, name, value).into(20) }
	c.want(nfsstat.ErrOpIllegal, f.put(), set(0, "a", "1"))
	c.minor = 2
	c.want(nfsstat.ErrNotSupp, f.put(), newOp(proto.OpAllocate))
	var got string
	c.ok(f.put(), set(1, "a", "1"), set(0, "b\xff", "2"), newOp(proto.OpGetXattr, "a").into(&got))
	if stored := value(s.cluster.GetXattr(t.Context(), c.ino(f.handle), "user.a")); got != "1" || string(stored) != "1" {
		t.Errorf("read %q, stored %q", got, stored)
	}
	var names []string
	for cookie, eof := uint64(0), false; !eof; names = append(names, got) {
		c.ok(f.put(), newOp(proto.OpListXattrs, cookie, 24).into(&cookie, 4, &got, &eof))
	}
	if slices.Sort(names); !slices.Equal(names, []string{"a", "b\xff"}) {
		t.Errorf("names = %q", names)
	}
	c.want(nfsstat.ErrExist, f.put(), set(1, "a", "3"))
	c.want(nfsstat.ErrXattr2Big, f.put(), set(0, "a", string(make([]byte, 1<<17))))
	c.want(nfsstat.ErrNoXattr, f.put(), newOp(proto.OpRemoveXattr, "a").into(20), set(2, "a", "3"))
	c.ok(f.put(), setAttr(f.id, attr(proto.AttrMode, 0o600)))
	c.cred.UID = 1000
	c.want(nfsstat.ErrAccess, f.put(), newOp(proto.OpGetXattr, "b\xff"))
}
