package nfs3

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

// xidsPerClient is the number of consecutive XIDs that newCall gives to one client.
const xidsPerClient = 1000

func newCall(xid uint32) *rpc.Call {
	from := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, byte(xid / xidsPerClient)}), 1)
	return &rpc.Call{XID: xid, From: from, Reply: xdr.Writer{B: make([]byte, rpc.ReplyHeaderBytes)}}
}

// run sends a call through the cache, and reports whether it was executed.
func run(t *testing.T, rc *replyCache, xid uint32, keep bool) bool {
	c := newCall(xid)
	e, err := rc.begin(t.Context(), c)
	if e != nil {
		c.Reply.Uint32(xid)
		rc.end(e, c, keep)
	}
	if r := xdr.NewReader(c.Reply.B[rpc.ReplyHeaderBytes:]); err != nil || r.Uint32() != xid {
		t.Errorf("call %d: reply %x, %v", xid, c.Reply.B, err)
	}
	return e != nil
}

func TestReplyCacheIsBounded(t *testing.T) {
	rc := newReplyCache(4)
	for xid := range uint32(10) {
		run(t, rc, xid, true)
	}
	if len(rc.entries) != 4 || run(t, rc, 6, true) || !run(t, rc, 5, false) || !run(t, rc, 5, false) {
		t.Errorf("the cache holds %v", rc.entries)
	}
	for _, e := range rc.entries {
		e.expires = time.Time{}
	}
	if !run(t, rc, 6, true) || run(t, rc, 6, true) {
		t.Error("an expired reply was not replaced")
	}
}

func TestBusyClientEvictsOnlyItsOwnReplies(t *testing.T) {
	const limit, quiet, busy, late = 9, 0, xidsPerClient, 2 * xidsPerClient
	rc := newReplyCache(limit)
	send := func(first, count uint32) {
		for xid := range count {
			run(t, rc, first+xid, true)
		}
	}
	want := func(counts [3]int) {
		t.Helper()
		var got [3]int
		for key := range rc.entries {
			got[key.xid/xidsPerClient]++
		}
		if got != counts {
			t.Errorf("replies by client = %v, want %v", got, counts)
		}
	}
	send(quiet, 1)
	send(busy, 100)
	want([3]int{1, 8, 0})
	send(late, 100)
	want([3]int{1, 4, 4})
	if run(t, rc, quiet, true) {
		t.Error("the quiet client's retransmission was executed")
	}

	// Clients that have left do not keep their shares.
	for _, e := range rc.entries {
		e.expires = time.Time{}
	}
	send(busy+100, limit)
	if want([3]int{0, limit, 0}); len(rc.clients) != 1 || len(rc.bySize) != 1 {
		t.Errorf("%d clients remain, and %d in the heap", len(rc.clients), len(rc.bySize))
	}
}

func TestDuplicateWaitsForCallInProgress(t *testing.T) {
	rc, original := newReplyCache(4), newCall(1)
	e, _ := rc.begin(t.Context(), original)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if duplicate, err := rc.begin(canceled, newCall(1)); duplicate != nil || err != rpc.ErrDrop {
		t.Errorf("the duplicate did not wait: %v, %v", duplicate, err)
	}
	executed := make(chan bool)
	go func() { executed <- run(t, rc, 1, true) }()
	original.Reply.Uint32(1)
	if rc.end(e, original, true); <-executed {
		t.Error("the duplicate was executed")
	}
}
