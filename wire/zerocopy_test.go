package wire

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/wire/wirepb"
)

// The handler destroys each payload as soon as it is released.
func TestZeroCopyRepliesOutliveTheirWrites(t *testing.T) {
	const size, callers, calls = 1 << 20, 8, 6
	newDirectEcho(t) // skips without io_uring
	var held atomic.Int32
	s, addr := serve(t, "tcp", ServerConfig{Handler: handlerFunc(func(ctx context.Context, r *Request) (Response, error) {
		var req wirepb.GetShard
		if err := errors.Join(r.Decode(&req), r.Room(ctx, size)); err != nil {
			return Response{}, err
		}
		p := patterned(req.Device, size)
		held.Add(1)
		return Response{Payload: [][]byte{p}, Done: func() { clear(p); held.Add(-1) }}, nil
	})})
	s.mu.Lock()
	s.zeroCopyLocally = true
	s.mu.Unlock()
	pool := serialPool(t, nil)
	var wg sync.WaitGroup
	for caller := range uint32(callers) {
		wg.Go(func() {
			for i := range uint32(calls) {
				k := newGet(pool, addr, caller*calls+i, size)
				if _, err := k.Wait(t.Context()); err != nil || !bytes.Equal(k.Into, patterned(caller*calls+i, size)) {
					t.Errorf("caller %d, call %d: wrong reply, %v", caller, i, err)
				}
			}
		})
	}
	wg.Wait()
	if s.Close(); held.Load() != 0 || s.replies.pinned.Load() != 0 {
		t.Errorf("%d buffers and %d pinned bytes remain", held.Load(), s.replies.pinned.Load())
	}
	if sends := s.loops.loops[0].lastTag; sends < callers*calls {
		t.Errorf("%d zero-copy sends for %d replies", sends, callers*calls)
	}
}
