package census

import (
	"context"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestRequestsShareACensus(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const takes = time.Minute
		log := controltest.New(t)
		applied := func() uint64 {
			index, err := control.Read(log, fsm.AppliedIndex)
			if err != nil {
				t.Error(err)
			}
			return index
		}
		s := New(log, Config{Applied: applied, Now: time.Now, Charge: func(cfs.Scan, time.Duration) time.Duration {
			time.Sleep(takes)
			return 0
		}})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.Run(ctx)
		want := func(when string, minIndex, index uint64, running bool) {
			t.Helper()
			began := time.Now()
			reply, err := s.Serve(ctx, &wirepb.Space{MinIndex: minIndex})
			if err != nil || reply.Census.GetIndex() != index || reply.Total > 0 != running || time.Since(began) > awaitedFor {
				t.Fatalf("%s: got %v, %v after %v; want index %d, running %v", when, reply, err, time.Since(began), index, running)
			}
		}

		first := applied()
		want("at first", 0, 0, true)
		time.Sleep(takes)
		log.MustCommit(cfs.Op{Kind: cfs.OpReap})
		time.Sleep((restFactor - 1) * takes)
		want("during the rest", 0, first, false)
		time.Sleep(takes)
		want("after the rest", 0, first, true)
		time.Sleep(takes)
		log.MustCommit(cfs.Op{Kind: cfs.OpReap})
		want("on demand", first+2, first+1, true)
		time.Sleep(100 * takes)
		want("without changes", first+100, first+2, false)
	})
}
