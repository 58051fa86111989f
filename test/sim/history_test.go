package sim

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/verify/linear"
)

// history runs the workload of package linear on the clients of three mounts, below their kernels.
// Requests cost real time, so they come in bursts when faults begin. A nil history does nothing.
type history struct {
	work       *linear.Work
	burstUntil atomic.Int64 // by the work's clock
}

func startLinearizability(ctx context.Context, r *run) func(*mount) {
	s := r.sites[0]
	var clients []*client.Client
	for _, m := range s.steady[:3] {
		clients = append(clients, m.client)
	}
	clients = append(clients, s.steady[0].client) // The fourth mostly reads.
	dir := s.steady[0].mkdir(cfs.RootIno, "linear")
	h := &history{work: linear.NewWork(dir, clients)}
	h.work.Around = func(in linear.Input, request func() error) error {
		switch in.Act {
		case linear.Create, linear.Link, linear.Rename, linear.Set:
			return s.audit.check(newInode("a change by the library", root, dir), request)
		}
		return s.audit.check(noRoom("a call of the library", dir), request)
	}
	h.work.Pause = h.pause
	r.history = h
	r.workers.Go(func() { h.work.Run(ctx, r.Seed) })
	return func(*mount) {}
}

const slowPace = 300 * time.Millisecond

func (h *history) pause(rng *rand.Rand) time.Duration {
	left := time.Duration(h.burstUntil.Load() - h.work.Clock())
	switch {
	case left < 0:
		return time.Duration(rng.Int64N(int64(slowPace)))
	case left > burstLength:
		return left - burstLength
	}
	return time.Duration(rng.Int64N(int64(2 * time.Millisecond)))
}

const burstLength = 60 * time.Millisecond

// burst returns in the middle of a burst of requests.
func (h *history) burst(context.Context) error {
	if h != nil {
		h.burstUntil.Store(h.work.Clock() + int64(slowPace+burstLength))
		time.Sleep(slowPace + burstLength/2)
	}
	return nil
}

// check must run outside the bubble, because its timeout is real.
func (h *history) check(t *testing.T, r *run) {
	if h == nil {
		return
	}
	if errs, ok := h.work.Err().(interface{ Unwrap() []error }); ok {
		for _, err := range errs.Unwrap() {
			if !r.excuses(err) {
				t.Error(err)
			}
		}
	}
	all := h.work.History()
	verdict := all.Check(5 * time.Second)
	if len(verdict.TimedOut) > 0 {
		r.allow(historyUnchecked)
	}
	if illegal := verdict.Illegal; len(illegal) > 0 {
		t.Errorf("histories %v are not linearizable:\n%s", illegal, all.Parts()[illegal[0]].Text())
	}
}
