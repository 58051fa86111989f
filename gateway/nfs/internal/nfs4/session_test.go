package nfs4_test

import (
	"bytes"
	"runtime"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/xdr"
)

func TestRetryAfterReconnectRunsOnce(t *testing.T) {
	s := start(t, options{})
	c, root := s.mount("a")
	f := c.create(root, "f")
	c.ok(putFH(root), mkdir("d"))
	c.conn.Close()
	c.conn = dial(t, "127.0.0.1", s.addr).conn
	wantStatus(t, c.send(c.sequence(), putFH(root), mkdir("d")), nfsstat.OK)
	wantStatus(t, c.send(c.sequence(), putFH(root)), nfsstat.ErrSeqFalseRetry)
	c.want(nfsstat.ErrExist, putFH(root), mkdir("d"))

	c.ok(f.put(), write(f.id, 0, strings.Repeat("x", 8192), proto.Unstable, new(uint64)))
	large := read(f.id, 0, 8192, new(string))
	c.ok(f.put(), large)
	wantStatus(t, c.send(c.sequence(), f.put(), large), nfsstat.ErrRetryUncachedRep)

	testkit.Eventually(t, "the server misses the back channel", func() bool { c.ok(); return c.flags&proto.SeqPathDown != 0 })
	wantStatus(t, c.send(newOp(proto.OpBindConnToSession, c.session, 3, false).into(24)), nfsstat.OK)
	if c.ok(); c.flags != 0 {
		t.Errorf("flags = %#x after BIND_CONN_TO_SESSION", c.flags)
	}
}

func TestBadCompounds(t *testing.T) {
	c, root := start(t, options{}).mount("a")
	c.want(nfsstat.ErrOpIllegal, newOp(72))
	c.want(nfsstat.ErrNotSupp, newOp(proto.OpRenew, c.id))
	c.want(nfsstat.ErrBadXDR, putFH(root), newOp(proto.OpWrite, proto.StateID{}, uint64(0), 0, 1<<30))
	c.want(nfsstat.ErrNoFileHandle, lookup("x"))
	c.want(nfsstat.ErrSequencePos, c.sequence())
	wantStatus(t, c.send(putFH(root)), nfsstat.ErrOpNotInSession)
	wantStatus(t, c.onSlot(4).do(), nfsstat.ErrBadSlot)
	wantStatus(t, c.onSlot(1).do(make([]op, 1000)...), nfsstat.ErrTooManyOps)
	for _, minor := range []int{0, 3} {
		reply := value(c.conn.Call(t.Context(), proto.Program, proto.Version, proto.ProcCompound, c.cred, encoded("tag", minor, 1, 24)))
		if !bytes.Equal(reply, encoded(uint32(nfsstat.ErrMinorVersMismatch), "tag", 0)) {
			t.Errorf("minor version %d: reply %x", minor, reply)
		}
	}
	c.ok(putFH(root))
}

func TestIOAllocationsDoNotGrow(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector changes allocations")
	}
	c, root := start(t, options{}).mount("a")
	f, data := c.create(root, "f"), strings.Repeat("x", 256<<10)
	c.ok(f.put(), write(f.id, 0, data, proto.Unstable, new(uint64)))
	least := func(run func()) uint64 {
		best := uint64(1 << 62)
		for range 20 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			run()
			runtime.ReadMemStats(&after)
			best = min(best, after.TotalAlloc-before.TotalAlloc)
		}
		return best
	}
	slack := uint64(len(data) / 4)
	rejected := least(func() {
		c.want(nfsstat.ErrBadStateID, f.put(), write(proto.InvalidStateID(), 0, data, proto.Unstable, nil))
	})
	written := least(func() { c.ok(f.put(), write(f.id, 0, data, proto.Unstable, new(uint64))) })
	// The client makes two copies of a request and one of a reply.
	readBytes := least(func() { c.ok(f.put(), read(f.id, 0, len(data), nil).into(4, new([]byte))) })
	if n := uint64(len(data)); rejected > 2*n+slack || written > rejected+slack || readBytes > n+slack {
		t.Errorf("for %d bytes: rejected WRITE allocates %d, WRITE %d, READ %d", n, rejected, written, readBytes)
	}
}

// FuzzCompound runs arbitrary operations in a session, with a file open and a directory saved.
func FuzzCompound(f *testing.F) {
	s := start(f, options{gateways: oneGateway})
	c, root := s.mount("fuzz")
	current, seedFile := proto.CurrentStateID(), &file{id: proto.CurrentStateID()}
	restore, all := newOp(proto.OpRestoreFH), proto.Bitmap{1<<32 - 1, 1<<32 - 1 - 1<<16 - 1<<22, 1<<32 - 1}
	for _, ops := range [][]op{
		{write(current, 3, "data", proto.FileSync, nil), read(current, 0, 9, nil), commit(nil), seedFile.close()},
		{newOp(proto.OpGetAttr, all), setAttr(current, attr(proto.AttrOwner, "5")), newOp(proto.OpAccess, 63)},
		{seedFile.lock(proto.LockWriteWait, false, 1, 9, nil), unlock(&current, 2, 3), newOp(proto.OpFreeStateID, current)},
		{restore, mkdir("d"), newOp(proto.OpLookupP), newOp(proto.OpRename, "d", "e"), remove("e")},
		{restore, newOp(proto.OpReadDir, uint64(0), uint64(0), 999, 999, all), newOp(proto.OpSecInfo, "f")},
		{newOp(proto.OpPutRootFH), newOp(proto.OpReadDir, uint64(0), uint64(0), 999, 999, all), newOp(proto.OpVerify, attrs{})},
		{layoutGet(current, proto.IOModeRW, 0, new(layout)), layoutReturn(current, [16]byte{1}, nfsstat.ErrNXIO)},
		{newOp(proto.OpSetXattr, 0, "k", "v"), newOp(proto.OpListXattrs, uint64(0), 99), newOp(proto.OpGetXattr, "k")},
		{c.exchangeID(nil), newOp(proto.OpTestStateID, 1, current), newOp(proto.OpBackchannelCtl, 1, 1, 0)},
	} {
		f.Add(uint8(len(ops)), encodeCompound(2, ops...)[12:])
	}
	f.Fuzz(func(t *testing.T, count uint8, ops []byte) {
		c.t, c.verifier = t, c.verifier+1 // A new incarnation has no state.
		c.establish("fuzz").ok(reclaimComplete())
		c.seq++
		open := seedFile.open("owner", proto.ShareBoth, 0, true, proto.CreateUnchecked, attrs{}, proto.ClaimNull, "f")
		request := xdr.Writer{B: append(encodeCompound(2, c.sequence(), putFH(root), newOp(proto.OpSaveFH), open), ops...)}
		request.SetUint32(8, 4+uint32(count))
		reply, err := c.conn.Call(t.Context(), proto.Program, proto.Version, proto.ProcCompound, c.cred, request.B)
		if err != nil || len(reply) < 12 || len(reply)%4 != 0 {
			t.Fatalf("reply %x, %v", reply, err)
		}
	})
}
