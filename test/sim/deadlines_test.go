package sim

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// slowCommands is a network that holds back a gateway's commands, but none of its other requests.
// So the gateway stays in contact, and a command still arrives after its sender has given up.
type slowCommands struct {
	request, reply hold
	// passWithdrawals lets commands without operations overtake the others.
	passWithdrawals atomic.Bool
}

// hold is a time until which messages wait.
type hold struct{ until atomic.Int64 }

func (h *hold) start(d time.Duration) { h.until.Store(time.Now().Add(d).UnixNano()) }
func (h *hold) wait()                 { time.Sleep(time.Until(time.Unix(0, h.until.Load()))) }

func (n *slowCommands) intercept(ctx context.Context, call *testcluster.Call) (wire.Response, error) {
	var cmd wirepb.Command
	if call.Op != wire.OpCommand || call.Decode(&cmd) != nil || len(cmd.Ops) == 0 && n.passWithdrawals.Load() {
		return call.Forward(ctx, nil, nil)
	}
	n.request.wait()
	resp, err := call.Forward(context.WithoutCancel(ctx), &cmd, nil)
	n.reply.wait()
	return resp, err
}

func (s *site) newSlowGateway() (gateway, *slowCommands) {
	n := new(slowCommands)
	proxy, err := s.NewProxy(n.intercept)
	s.must(err)
	g := s.gatewayOn(s.through(proxy))
	time.Sleep(2 * time.Second) // A heartbeat reads the leader's clock.
	return g, n
}

func (m *mount) exists(name string) bool {
	_, err := m.Lookup(within(callTimeout), root, cfs.RootIno, name)
	if cfs.KindOf(err) != cfs.NotFound {
		m.site.must(err)
	}
	return err == nil
}

func TestLeaderEnforcesDeadlines(t *testing.T) {
	const early, late = expiry.Timeout - time.Second, expiry.Timeout + time.Second
	for name, c := range map[string]struct {
		request, reply, clockJump time.Duration
		wantRemoved               bool
	}{
		"in time":                             {request: early, wantRemoved: true},
		"in time, and the clock is set ahead": {request: early, clockJump: time.Hour, wantRemoved: true},
		"late":                                {request: late},
		"late, and the clock is set back":     {request: late, clockJump: -time.Hour},
		"only the reply is late":              {reply: late, wantRemoved: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s := r.sites[0]
				s.put("f", nil)
				g, network := s.newSlowGateway()
				r.must(errorOf(g.client.Lookup(within(callTimeout), cfs.RootIno, "f")))
				network.request.start(c.request)
				network.reply.start(c.reply)
				time.AfterFunc(time.Second, func() {
					for i := range s.clockJumps {
						s.clockJumps[i].Store(int64(c.clockJump))
					}
				})
				// The caller waits beyond the deadline, so only the leader can stop the command.
				err := g.client.Unlink(expiry.Enforce(within(settleTimeout)), root, cfs.RootIno, "f")
				time.Sleep(time.Second)
				if removed := !s.steady[1].exists("f"); removed != c.wantRemoved || removed != (err == nil) || !removed && !errors.Is(err, cfs.Expired) {
					r.violated("the unlink returned %v, and removed the file: %v", err, removed)
				}
			})
		})
	}
}

func TestDeadlinesOutlastAnElection(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		s.put("f", nil)
		g := s.newGateway()
		leader, _ := s.leader()
		leader.Kill()
		r.must(g.client.Unlink(expiry.Enforce(within(expiry.Timeout)), root, cfs.RootIno, "f"))
		leader.Start()
		if s.steady[1].exists("f") {
			r.violated("the file is still there")
		}
	})
}

// A caller that gives up learns whether its command has taken effect, and that does not change.
func TestAbandonedCommandIsSettled(t *testing.T) {
	for name, requestIsSlow := range map[string]bool{"the withdrawal comes first": true, "the command comes first": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s := r.sites[0]
				s.put("f", nil)
				g, network := s.newSlowGateway()
				network.passWithdrawals.Store(true)
				if requestIsSlow {
					network.request.start(5 * time.Second)
				} else {
					network.reply.start(5 * time.Second)
				}
				ctx, hangUp := context.WithCancel(expiry.Enforce(within(callTimeout)))
				time.AfterFunc(time.Second, hangUp)
				err := g.client.Unlink(expiry.Settle(ctx, within(callTimeout)), root, cfs.RootIno, "f")
				time.Sleep(10 * time.Second)
				if kept := s.steady[1].exists("f"); kept != requestIsSlow || kept != errors.Is(err, cfs.Expired) || !kept && err != nil {
					r.violated("the unlink returned %v, and kept the file: %v", err, kept)
				}
			})
		})
	}
}

// No lease orders a write to a write-shared file before the writes at other gateways.
func TestLateNFSWriteDoesNotOverwriteNewerData(t *testing.T) {
	for name, how := range map[string]nfsclient.Stability{"stable": nfsclient.FileSync, "unstable": nfsclient.Unstable} {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s, ctx := r.sites[0], within(settleTimeout)
				dir := s.steady[0].mkdir(cfs.RootIno, "nfs")
				machine, network := s.newSlowGateway()
				slow, other := serveNFS(r, machine), serveNFS(r, s.newGateway())
				r.must(other.put(ctx, "f", []byte("old"), r.rng))
				shared, err := s.steady[0].OpenAt(ctx, root, dir, "f", os.O_RDWR)
				r.must(err)
				old, next := slow.dial(), other.dial()
				defer next.Close()
				file, _, err := old.Lookup(ctx, old.dir, "f")
				r.must(err)
				r.must(old.write(ctx, file, []byte("one"), nfsclient.FileSync))

				const delay = expiry.Timeout + 5*time.Second
				network.request.start(delay)
				if _, err := old.Write(within(time.Second), file, []byte("bad"), 0, how); err == nil {
					r.violated("a write was acknowledged before its commit")
				}
				r.must(old.Close())
				r.must(next.write(ctx, file, []byte("new"), nfsclient.FileSync))
				time.Sleep(delay + 10*time.Second)
				r.must(shared.Close(ctx))
				other.wantContent("f", "new")
				slow.wantContent("f", "new")
				r.must(slow.put(ctx, "f", []byte("end"), r.rng))
			})
		})
	}
}
