package chaos

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
)

// The kinds of faults.
const (
	partition = "partition"
	pause     = "pause"
	kill      = "kill"
)

var faultKinds = []string{partition, pause, kill}

// The shapes of a partition.
const (
	fromPeers   = "from the other servers"
	fromAll     = "from the other servers, the clients and the conduit"
	fromOne     = "from one other server"
	inbound     = "from the other servers, inbound only"
	fromConduit = "from the conduit"
)

var partitionShapes = []string{fromPeers, fromAll, fromOne, inbound, fromConduit}

const (
	// A fault can outlast the election timeout and the clients' request timeout. It is much shorter
	// than a session's timeout, after which a client may lose its locks and uncommitted changes.
	minFault, maxFault = 500 * time.Millisecond, 4 * time.Second
	minRest, maxRest   = 500 * time.Millisecond, 3 * time.Second
	// recoveryTimeout is how long a site may take to recover once a fault has ended.
	recoveryTimeout = time.Minute
	// maxOvertime is the number of faults after the time limit, for kinds that have had no effect yet.
	maxOvertime = 20
)

// injection is a fault that has had an effect.
type injection struct{ kind, site string }

// injector adapts the hosts of one site to package nemesis.
type injector struct {
	site                    string
	servers                 []*server
	clientAddr, conduitAddr netip.Addr
	log                     io.Writer

	shapes, victims nemesis.Deck
	leader          int   // the index of the leader before the current fault
	conflicts       int64 // resolved before the run
	injected        []injection
	longestRecovery time.Duration // from the end of a fault until the site had a leader
}

// target is what a fault affects.
type target struct {
	victim int    // an index of servers
	shape  string // of a partition
}

// begin checks that the site runs and replicates, and heals the partitions of an earlier run.
func (n *injector) begin(ctx context.Context) error {
	for _, s := range n.servers {
		status, err := s.status(ctx)
		if err != nil {
			return err
		}
		if status.State != provider.Running {
			return fmt.Errorf(`the server on %s is not running; see "cfs-dev status"`, s.name)
		}
		s.pid = status.PID
		if _, err := s.heal(ctx); err != nil {
			return fmt.Errorf("use nftables on %s: %w", s.name, err)
		}
	}
	var status admin.ReplicationStatus
	if err := n.servers[0].admin(ctx, &status, "replication", "status", "--wait", drainTimeout.String()); err != nil {
		return fmt.Errorf("%s is not replicating: %w", n.site, err)
	}
	n.conflicts = countConflicts(&status)
	return nil
}

// run injects one fault at a time for the given time, and then until each kind has had an effect.
func (n *injector) run(ctx context.Context, kinds []string, seed uint64, limit time.Duration) error {
	overtime := 0
	s := nemesis.Schedule{
		Seed: seed, Duration: limit,
		Gap: nemesis.Range{Min: minRest, Max: maxRest}, Length: nemesis.Range{Min: minFault, Max: maxFault},
		Until: func([]nemesis.Event) bool {
			overtime++
			return overtime > maxOvertime || missingKind(n.injected, n.site, kinds) == ""
		},
		Before: func(ctx context.Context) (err error) {
			if err = n.checkServers(ctx); err == nil {
				n.leader, err = n.awaitLeader(ctx)
			}
			return err
		},
		Logf: func(format string, args ...any) { logf(n.log, format, args...) },
	}
	for _, kind := range kinds {
		s.Faults = append(s.Faults, n.fault(kind))
	}
	_, err := s.Run(ctx)
	return err
}

// fault returns a fault that ends once the site works again, so that the clients make progress in
// the gap that follows.
func (n *injector) fault(kind string) nemesis.Fault {
	f := nemesis.Fault{Name: kind}
	if kind == kill {
		f.Length.Min = time.Millisecond // The supervisor would restart the server anyway.
	}
	f.Inject = func(ctx context.Context, rng *rand.Rand) (nemesis.Injection, error) {
		at := n.choose(kind, rng)
		return nemesis.Injection{Target: n.describe(at), Heal: func(uncancelled context.Context) error {
			if err := n.heal(uncancelled, kind, at); err != nil {
				return err
			}
			ended := time.Now()
			if _, err := n.awaitLeader(ctx); err != nil {
				return err
			}
			n.longestRecovery = max(n.longestRecovery, time.Since(ended))
			return nil
		}}, n.inject(ctx, kind, at)
	}
	return f
}

// choose picks the leader half of the time, and otherwise each server in turn.
func (n *injector) choose(kind string, rng *rand.Rand) target {
	at := target{victim: n.leader}
	if kind == partition {
		at.shape = partitionShapes[n.shapes.Deal(rng, len(partitionShapes))]
	}
	if rng.IntN(2) == 0 && at.shape != fromConduit {
		at.victim = n.victims.Deal(rng, len(n.servers))
	}
	return at
}

func (n *injector) describe(at target) string {
	name := n.servers[at.victim].name
	if at.shape == fromConduit {
		name = n.site
	} else if at.victim == n.leader {
		name += " (the leader)"
	}
	return strings.TrimSpace(name + " " + at.shape)
}

// missingKind returns a kind of fault that has not been injected into a site, or "".
func missingKind(injected []injection, site string, kinds []string) string {
	for _, kind := range kinds {
		if !slices.ContainsFunc(injected, func(i injection) bool { return i.site == site && i.kind == kind }) {
			return kind
		}
	}
	return ""
}

// checkServers returns an error if a server has exited without being killed.
func (n *injector) checkServers(ctx context.Context) error {
	for _, s := range n.servers {
		status, err := s.status(ctx)
		if err != nil {
			return err
		}
		if status.PID != s.pid {
			return fmt.Errorf(`the server on %s exited unexpectedly; see "cfs-dev logs --node %[1]s"`, s.name)
		}
	}
	return nil
}

// awaitLeader waits until the site has a leader, and returns its index.
func (n *injector) awaitLeader(ctx context.Context) (int, error) {
	bounded, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	for {
		var status admin.Status
		_ = n.servers[0].admin(bounded, &status, "status", "--timeout", "2s") // fails if degraded
		host, _, _ := net.SplitHostPort(status.LeaderAddr)
		i := slices.IndexFunc(n.servers, func(s *server) bool { return host == s.name || host == s.addr.String() })
		if i >= 0 && status.AnsweredBy == status.Leader {
			return i, nil
		}
		if ctxtime.Sleep(bounded, pollInterval) != nil {
			return 0, cmp.Or(ctx.Err(), fmt.Errorf("%s has no leader %v after a fault", n.site, recoveryTimeout))
		}
	}
}

// affected returns the servers on which a fault is injected.
func (n *injector) affected(at target) []*server {
	if at.shape == fromConduit {
		return n.servers
	}
	return n.servers[at.victim : at.victim+1]
}

// inject starts a fault. It ignores cancellation, because an abandoned command could take effect
// after heal.
func (n *injector) inject(ctx context.Context, kind string, at target) (err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recoveryTimeout)
	defer cancel()
	for _, s := range n.affected(at) {
		switch kind {
		case kill:
			err = s.Signal(ctx, topology.ServerService, syscall.SIGKILL)
		case pause:
			err = s.Signal(ctx, topology.ServerService, syscall.SIGSTOP)
		case partition:
			err = cmp.Or(err, s.cut(ctx, n.unreachable(at), at.shape == inbound, cutExpiry))
		}
	}
	return err
}

// heal ends a fault, and records it if it has had an effect.
func (n *injector) heal(ctx context.Context, kind string, at target) (err error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	effective := kind != partition
	for _, s := range n.affected(at) {
		switch kind {
		case kill:
			err = s.restart(ctx)
		case pause:
			err = s.Signal(ctx, topology.ServerService, syscall.SIGCONT)
		case partition:
			dropped, healErr := s.heal(ctx)
			effective, err = effective || dropped, cmp.Or(err, healErr)
		}
	}
	if effective && err == nil {
		n.injected = append(n.injected, injection{kind, n.site})
	} else if err == nil {
		logf(n.log, "the partition of %s dropped no packet and does not count", n.describe(at))
	}
	return err
}

// unreachable returns the addresses that a partition cuts its victim off from.
func (n *injector) unreachable(at target) (addrs []netip.Addr) {
	switch {
	case at.shape == fromConduit:
		return []netip.Addr{n.conduitAddr}
	case at.shape == fromOne && at.victim != n.leader:
		return []netip.Addr{n.servers[n.leader].addr}
	case at.shape == fromOne:
		return []netip.Addr{n.servers[(n.leader+1)%len(n.servers)].addr}
	case at.shape == fromAll:
		addrs = []netip.Addr{n.clientAddr, n.conduitAddr}
	}
	for i, s := range n.servers {
		if i != at.victim {
			addrs = append(addrs, s.addr)
		}
	}
	return addrs
}
