package client_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// A write over many extents is committed in parts, and each of those must expire too.
func TestAbandonedWriteInPartsIsWithdrawn(t *testing.T) {
	inBubble(t, testAbandonedWriteInPartsIsWithdrawn)
}

func testAbandonedWriteInPartsIsWithdrawn(t *testing.T) {
	cl := newCluster(t, oneDevice)
	c, ctx := cl.mount(t, func(cfg *client.Config) { cfg.NoExclusiveLeases = true }), withTimeout(t, 5*time.Minute)
	f := create(t, c, "f")
	const extents = fsm.MaxReplaced + 1
	for i := range uint64(extents) {
		write(t, f, []byte("x"), 2*i)
	}
	must(t, f.Sync(ctx))
	old := bytes.Repeat([]byte("x\x00"), extents)[:2*extents-1]

	request, hangUp := context.WithCancel(expiry.Stable(expiry.Enforce(ctx)))
	defer hangUp()
	var commits atomic.Int32
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if len(cmd.Ops) > 0 && cmd.Ops[0].Kind == cfs.OpWrite && commits.Add(1) >= 2 {
			// The first was too big, so this is a part.
			hangUp()
			time.Sleep(time.Second)
		}
	})
	if _, err := f.Write(request, randomBytes(1, len(old)), 0); err == nil {
		t.Fatal("the abandoned write succeeded")
	}
	time.Sleep(2 * expiry.Timeout)
	must(t, f.Sync(ctx))
	got := make([]byte, len(old))
	if _, err := f.Read(ctx, got, 0); err != nil || !bytes.Equal(got, old) {
		t.Errorf("the abandoned write has changed the file, or the read failed: %v", err)
	}
	must(t, f.Close(ctx))
}
