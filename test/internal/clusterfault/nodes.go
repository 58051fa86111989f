package clusterfault

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
)

// Nodes creates faults of a cluster's servers. Its constructor decides which server each one hits.
type Nodes struct {
	c      *cluster.Cluster
	victim func(context.Context, *rand.Rand) (int, error)
}

// Leader hits the leader, and waits for one if there is none.
func Leader(c *cluster.Cluster) Nodes {
	return Nodes{c, func(ctx context.Context, _ *rand.Rand) (int, error) { return c.WaitLeader(ctx) }}
}

// Random hits the leader half of the time, and otherwise any node.
func Random(c *cluster.Cluster) Nodes {
	return Nodes{c, func(ctx context.Context, rng *rand.Rand) (int, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if rng.IntN(2) == 0 {
			if id, err := c.Leader(ctx); err == nil {
				return id, nil
			}
		}
		return 1 + rng.IntN(c.Nodes()), nil
	}}
}

// RoundRobin hits the nodes in order, starting with node 1.
func RoundRobin(c *cluster.Cluster) Nodes {
	last := 0
	return Nodes{c, func(context.Context, *rand.Rand) (int, error) {
		last = last%c.Nodes() + 1
		return last, nil
	}}
}

// fault returns a fault that applies inject, and later heal, to a victim. heal may be nil.
func (n Nodes) fault(name string, inject func(context.Context, int, *rand.Rand) error, heal func(context.Context, int) error) nemesis.Fault {
	return nemesis.Fault{Name: name, Inject: func(ctx context.Context, rng *rand.Rand) (in nemesis.Injection, err error) {
		id, err := n.victim(ctx, rng)
		if err != nil {
			return in, err
		}
		in.Target = fmt.Sprint("node ", id)
		if heal != nil {
			in.Heal = func(ctx context.Context) error { return heal(ctx, id) }
		}
		return in, inject(ctx, id, rng)
	}}
}

func (n Nodes) others(id int) (ids []int) {
	for other := 1; other <= n.c.Nodes(); other++ {
		if other != id {
			ids = append(ids, other)
		}
	}
	return ids
}

// Pause stops a server with SIGSTOP.
func (n Nodes) Pause() nemesis.Fault {
	return n.fault("pause",
		func(_ context.Context, id int, _ *rand.Rand) error { return n.c.Pause(id) },
		func(_ context.Context, id int) error { return n.c.Resume(id) })
}

// Kill kills a server, and restarts it when the fault ends.
func (n Nodes) Kill() nemesis.Fault {
	return n.fault("kill", func(_ context.Context, id int, _ *rand.Rand) error { return n.c.Kill(id) }, n.c.Restart)
}

// Crash replaces Kill in a test that has files open on a mount: see [cluster.Cluster.Crash].
func (n Nodes) Crash(downtime nemesis.Range) nemesis.Fault {
	return n.fault("crash", func(ctx context.Context, id int, rng *rand.Rand) error {
		return n.c.Crash(ctx, id, downtime.Pick(rng))
	}, nil)
}

// KillBusy slows every Raft log before it kills a server. A leader then has commands in flight,
// which its successor commits and the clients retry. It needs Spec.Faults.
func (n Nodes) KillBusy() nemesis.Fault {
	return n.fault("kill busy", func(_ context.Context, id int, rng *rand.Rand) error {
		err := n.delaySyncs(200*time.Millisecond, append(n.others(id), id)...)
		time.Sleep(nemesis.Range{Min: 300 * time.Millisecond, Max: 600 * time.Millisecond}.Pick(rng))
		// With slow logs, the election would outlast the clients' timeout.
		return errors.Join(err, n.c.Kill(id), n.delaySyncs(0, n.others(id)...))
	}, n.c.Restart)
}

// SlowDisk delays a server's syncs. It needs Spec.Faults.
func (n Nodes) SlowDisk() nemesis.Fault {
	delay := nemesis.Range{Min: 20 * time.Millisecond, Max: 420 * time.Millisecond}
	return n.fault("slow the disk of",
		func(_ context.Context, id int, rng *rand.Rand) error { return n.delaySyncs(delay.Pick(rng), id) },
		func(_ context.Context, id int) error { return n.delaySyncs(0, id) })
}

func (n Nodes) delaySyncs(delay time.Duration, ids ...int) (err error) {
	for _, id := range ids {
		err = errors.Join(err, n.c.Fault(id, cluster.FaultSlowSyncs, delay))
	}
	return err
}

// ClockJump shifts a server's clock. It needs Spec.Faults.
func (n Nodes) ClockJump() nemesis.Fault {
	shifts := []time.Duration{time.Second, -time.Second, 30 * time.Second, -30 * time.Second, time.Hour, -time.Hour}
	return n.fault("shift the clock of", func(_ context.Context, id int, rng *rand.Rand) error {
		return n.c.Fault(id, cluster.FaultClock, shifts[rng.IntN(len(shifts))])
	}, func(_ context.Context, id int) error { return n.c.Fault(id, cluster.FaultClock, 0) })
}
