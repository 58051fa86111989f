package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/client/internal/stripeio"
)

// allShards are the shards of a file's first stripe.
func (cl *cluster) allShards(i cfs.Ino) (ids []shardID) {
	x := cl.extents(i)[0]
	for n, s := range cl.group(x.PG).Slots {
		ids = append(ids, shardID{s.Device, x.Stripe, uint8(n)})
	}
	return ids
}

// within is the result of fn, which is not to wait for ever.
func within(t *testing.T, what string, fn func() error) error {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- fn() }()
	select {
	case err := <-done:
		return err
	case <-time.After(20 * time.Second):
		t.Fatalf("never: the end of %s", what)
		return nil
	}
}

// TestLateShardsOfOneStripe: two hedges, each of which waits for the other's late shard,
// do not wait for ever when both fail; the read ends, and then the client.
func TestLateShardsOfOneStripe(t *testing.T) { inBubble(t, testLateShardsOfOneStripe) }

func testLateShardsOfOneStripe(t *testing.T) {
	cl := newCluster(t, sixDevices)
	data := randomBytes(1, 4<<20)
	shards := cl.allShards(put(t, cl.mount(t), "f", data))
	c := cl.mount(t)
	client.Stripeio(c).ReadTimeout = 100 * time.Millisecond
	f := open(t, c, "f", unix.O_RDONLY)
	client.Stripeio(c).SetHedgeDelay(stripeio.MinHedgeDelay)
	cl.loseShard(shards[5])
	release := cl.stallShards(shards[0], shards[1])
	go func() {
		for c.Stats().Hedges() < 2 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond) // until both wait
		release()
	}()
	err := within(t, "the read", func() error {
		_, err := f.Read(context.Background(), make([]byte, len(data)), 0)
		return err
	})
	wantKind(t, err, cfs.IO)
	must(t, within(t, "the file", func() error { return f.Close(t.Context()) }))
	must(t, within(t, "the client", func() error { return c.Close(t.Context()) }))
}

// TestHedgesEndWithTheRead: a read that is given up ends, whatever its hedges wait for.
func TestHedgesEndWithTheRead(t *testing.T) { inBubble(t, testHedgesEndWithTheRead) }

func testHedgesEndWithTheRead(t *testing.T) {
	cl := newCluster(t, sixDevices)
	data := randomBytes(1, 4<<20)
	shards := cl.allShards(put(t, cl.mount(t), "f", data))
	c := cl.mount(t)
	f := open(t, c, "f", unix.O_RDONLY)
	client.Stripeio(c).SetHedgeDelay(stripeio.MinHedgeDelay)
	defer cl.stallShards(shards...)()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		for c.Stats().Hedges() < 2 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		cancel()
	}()
	err := within(t, "the read", func() error {
		_, err := f.Read(ctx, make([]byte, len(data)), 0)
		return err
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
	must(t, f.Close(t.Context()))
}
