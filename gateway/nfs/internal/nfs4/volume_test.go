package nfs4_test

import (
	"bytes"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
)

func TestSnapshotAndQuota(t *testing.T) {
	s, a := start(t, options{}), env.Admin(t)
	c, _ := s.mount("a")
	path := s.exports[0].Path + "/v"
	value(a.CreateVolume(t.Context(), path, cfs.Quota{Bytes: 8192, Inodes: 5}, admin.Options{}))
	dir := c.walk(path)
	live := c.create(dir, "f")
	var verifier, bytesTotal, filesTotal, filesFree uint64
	c.ok(live.put(), write(live.id, 0, "old", proto.Unstable, &verifier))
	value(a.CreateSnapshot(t.Context(), path, "s"))
	c.ok(live.put(), write(live.id, 0, "new", proto.FileSync, &verifier))
	c.want(nfsstat.ErrDQuot, live.put(), write(live.id, 3, string(make([]byte, 8192)), proto.Unstable, &verifier))
	c.ok(putFH(dir), getAttr(proto.AttrSpaceTotal, &bytesTotal), getAttr(proto.AttrFilesTotal, &filesTotal), getAttr(proto.AttrFilesFree, &filesFree))
	if bytesTotal != 8192 || filesTotal != 5 || filesFree != 3 {
		t.Errorf("%d bytes, and %d of %d files free", bytesTotal, filesFree, filesTotal)
	}

	saved := &file{handle: c.walk(path + "/.snapshots/s/f")}
	c.want(nfsstat.ErrROFS, saved.put(), saved.reopen("writer", proto.ShareBoth, 0))
	c.ok(saved.put(), saved.reopen("reader", proto.ShareRead, 0))
	c.wantContent(saved, "old")
	var top []byte
	if c.ok(putFH(c.walk(path+"/.snapshots/s")), newOp(proto.OpLookupP), newOp(proto.OpLookupP), getFH(&top)); !bytes.Equal(top, dir) {
		t.Error("LOOKUPP does not lead back to the live directory")
	}
	if names, _, _ := c.list(c.walk(path+"/.snapshots"), 0, 4096); len(names) != 1 || names[0] != "s" {
		t.Errorf(".snapshots lists %q", names)
	}
}
