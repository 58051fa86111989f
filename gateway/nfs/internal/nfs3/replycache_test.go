package nfs3

import (
	"context"
	"testing"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

func newCall(xid uint32) *rpc.Call {
	return &rpc.Call{XID: xid, Reply: xdr.Writer{B: make([]byte, rpc.ReplyHeaderBytes)}}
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
