package wire

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/wire/wirepb"
)

// A request that takes longer than the stall timeout must finish if the server is alive, even
// though the server starts over with each attempt.
func TestLeaderWaitsForSlowRequests(t *testing.T) {
	const stall, work = 2 * time.Second, 10 * time.Second
	for _, op := range []Op{OpCommand, OpQuery} {
		runInBubble(t, op.String(), func(t *testing.T) {
			var attempts atomic.Int32
			handler := func(ctx context.Context, _ *Request) (Response, error) {
				attempts.Add(1)
				select {
				case <-time.After(work):
					return Response{}, nil
				case <-ctx.Done():
					return Response{}, ctx.Err()
				}
			}
			_, addr := serve(t, "tcp", ServerConfig{Handler: handlerFunc(handler)})
			pool := NewPool(DialConfig{Network: testNetwork}, 1)
			defer pool.Close()
			leader := NewLeader(LeaderConfig{Pool: pool, Servers: func() []string { return []string{addr} }, StallTimeout: stall})

			var pings sync.WaitGroup
			defer pings.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			pings.Go(func() {
				for ctx.Err() == nil {
					if err := leader.Try(ctx, OpPing, nil, nil); err != nil && ctx.Err() == nil {
						t.Errorf("ping: %v", err)
					}
					time.Sleep(70 * time.Millisecond)
				}
			})

			// The attempts wait for 2, 4, 8 and 16 seconds.
			_, err := leader.Call(ctx, op, &wirepb.Query{}, nil)
			if err != nil || attempts.Load() != 4 {
				t.Errorf("error %v after %d attempts, want success after 4", err, attempts.Load())
			}
		})
	}
}
