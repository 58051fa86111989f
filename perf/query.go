package perf

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// stateTimeout limits the wait for a cluster to reach a state.
	stateTimeout = 60 * time.Second
	clusterPoll  = 100 * time.Millisecond
)

// counter returns the sum of a metric's samples with the given label, as served at addr.
func counter(ctx context.Context, addr, name, label string) (float64, error) {
	samples, err := scrape.Read(ctx, addr, "")
	if err != nil {
		return 0, err
	}
	return scrape.Sum(samples, name, label)
}

// askLeader returns the leader's view of the cluster. It finds the leader through addr.
func askLeader(ctx context.Context, addr string) (*wirepb.StatusReply, error) {
	reply, err := benchutil.Status(ctx, addr)
	if err != nil || reply.LeaderId == reply.NodeId {
		return reply, err
	}
	if reply.LeaderAddr == "" {
		return nil, cfs.Errorf("query "+addr, cfs.Unavailable, "the cluster has no leader")
	}
	return benchutil.Status(ctx, reply.LeaderAddr)
}

// poll calls done until it returns true or limit has passed. It retries errors and returns the last
// one on timeout.
func poll(ctx context.Context, op string, limit time.Duration, done func() (bool, error)) error {
	for deadline := time.Now().Add(limit); ; {
		ok, err := done()
		switch {
		case err == nil && ok:
			return nil
		case err == nil && time.Now().After(deadline):
			return cfs.Errorf(op, cfs.Timeout, "timed out after %s", limit)
		case time.Now().After(deadline):
			return cfs.Errorf(op, cfs.Timeout, "timed out after %s: %w", limit, err)
		}
		if err := pause(ctx, clusterPoll); err != nil {
			return err
		}
	}
}

// pause sleeps for d or until ctx is done.
func pause(ctx context.Context, d time.Duration) error {
	if ctxtime.Sleep(ctx, d) != nil {
		return cfs.E("measure", cfs.Canceled, context.Cause(ctx))
	}
	return nil
}
