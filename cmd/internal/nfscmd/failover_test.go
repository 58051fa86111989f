package nfscmd

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

var errFake = errors.New("injected error")

// fakeInstance is a server that holds a service.
type fakeInstance struct {
	lost                        chan struct{}
	exports                     string
	closed                      bool
	health, reloadErr, closeErr error
}

func (s *fakeInstance) Lost() <-chan struct{} { return s.lost }
func (s *fakeInstance) Healthy() error        { return s.health }

func (s *fakeInstance) SetExports(_ context.Context, list exportList) error {
	if s.reloadErr == nil {
		s.exports = list.String()
	}
	return s.reloadErr
}

func (s *fakeInstance) Close(context.Context) error {
	s.closed = true
	return s.closeErr
}

// failoverFixture runs a failover on a fake machine and cluster, in a synctest bubble.
type failoverFixture struct {
	*failover
	t *testing.T

	state                sync.Mutex // guards the fields below
	address, unreachable bool
	addressErr, startErr error
	holder               cfs.SessionID
	takes                []cfs.SessionID // the argument "from" of each start
	servers              []*fakeInstance
}

func runFailover(t *testing.T, test func(*testing.T, *failoverFixture)) {
	testkit.Bubble(t, func(t *testing.T) {
		x := &failoverFixture{t: t}
		x.failover = &failover{
			log: slog.New(slog.DiscardHandler), start: x.take,
			inContact: func() bool { return !x.unreachable },
			hasAddress: func() (bool, error) {
				x.state.Lock()
				defer x.state.Unlock()
				return x.address && x.addressErr == nil, x.addressErr
			},
		}
		x.begin()
		defer x.Close(t.Context())
		test(t, x)
	})
}

func (x *failoverFixture) take(ctx context.Context, exports exportList, from cfs.SessionID) (serviceInstance, cfs.SessionID, error) {
	x.state.Lock()
	x.takes = append(x.takes, from)
	if x.unreachable {
		x.state.Unlock()
		<-ctx.Done()
		return nil, 0, ctx.Err()
	}
	defer x.state.Unlock()
	if from != 0 && from != x.holder {
		return nil, 0, cfs.E("take", cfs.Conflict, nil)
	}
	x.holder++
	if x.startErr != nil {
		return nil, x.holder, x.startErr
	}
	s := &fakeInstance{lost: make(chan struct{}), exports: exports.String()}
	x.servers = append(x.servers, s)
	return s, x.holder, nil
}

// change runs f, and gives the failover time for one poll.
func (x *failoverFixture) change(f func()) {
	x.state.Lock()
	f()
	x.state.Unlock()
	synctest.Sleep(addressPoll)
}

func (x *failoverFixture) setAddress(present bool) { x.change(func() { x.address = present }) }

// want checks the number of running servers, the health probe, and all attempts to start so far.
func (x *failoverFixture) want(running int, health error, takes ...cfs.SessionID) {
	x.t.Helper()
	x.state.Lock()
	defer x.state.Unlock()
	got := 0
	for _, s := range x.servers {
		if !s.closed {
			got++
		}
	}
	if err := x.Healthy(); got != running || !errors.Is(err, health) || !slices.Equal(x.takes, takes) {
		x.t.Fatalf("%d servers, health %v, takes from %v; want %d, %v, %v", got, err, x.takes, running, health, takes)
	}
}

func TestFailoverFollowsAddress(t *testing.T) {
	runFailover(t, func(t *testing.T, x *failoverFixture) {
		x.change(func() { x.unreachable = true })
		x.want(0, errNoCluster)
		x.change(func() { x.unreachable = false })
		x.want(0, nil)
		x.setAddress(true)
		x.want(1, nil, 0)
		x.change(func() { x.addressErr = errFake }) // The address may still be there.
		x.want(1, nil, 0)
		x.change(func() { x.addressErr, x.servers[0].health = nil, errFake })
		x.want(1, errFake, 0)
		x.setAddress(false)
		x.want(0, nil, 0)
		x.setAddress(true)
		x.want(1, nil, 0, 0)
	})
}

func TestFencedGatewayStaysPassive(t *testing.T) {
	runFailover(t, func(t *testing.T, x *failoverFixture) {
		x.setAddress(true)
		x.change(func() {
			x.holder++
			close(x.servers[0].lost)
		})
		time.Sleep(time.Hour)
		x.want(0, errFenced, 0, 1)
		x.setAddress(false)
		x.want(0, nil, 0, 1)
		x.setAddress(true)
		x.want(1, nil, 0, 1, 0)
	})
}

func TestFailoverReplacesExpiredSession(t *testing.T) {
	runFailover(t, func(t *testing.T, x *failoverFixture) {
		x.setAddress(true)
		x.change(func() { close(x.servers[0].lost) })
		x.want(1, nil, 0, 1)
		// The probe of the stopped server must not answer while the next start hangs.
		x.change(func() {
			x.unreachable = true
			close(x.servers[1].lost)
		})
		x.want(0, errSessionEnded, 0, 1, 2)
	})
}

func TestFailoverRetriesWithoutFencing(t *testing.T) {
	runFailover(t, func(t *testing.T, x *failoverFixture) {
		x.change(func() { x.address, x.startErr = true, errFake })
		x.want(0, errFake, 0)
		x.change(func() { x.holder, x.startErr = 7, nil })
		synctest.Sleep(retryInterval)
		x.want(0, errFenced, 0, 1)
	})
}

func TestFailoverReload(t *testing.T) {
	runFailover(t, func(t *testing.T, x *failoverFixture) {
		reload := func(text string, want error) string {
			t.Helper()
			var list exportList
			if err := list.Set(text); err != nil {
				t.Fatal(err)
			}
			if err := x.SetExports(t.Context(), list); !errors.Is(err, want) {
				t.Fatalf("reload of %s: %v, want %v", text, err, want)
			}
			return list.String()
		}
		wantExports := func(server int, want string) {
			t.Helper()
			if got := x.servers[server].exports; got != want {
				t.Errorf("server %d exports %q, want %q", server, got, want)
			}
		}
		first := reload("/standby", nil)
		x.setAddress(true)
		wantExports(0, first)
		second := reload("/active", nil)
		wantExports(0, second)
		x.servers[0].reloadErr = errFake
		reload("/refused", errFake)
		x.setAddress(false)
		x.setAddress(true)
		wantExports(1, second)
	})
}

func TestFailoverCloseInterruptsStart(t *testing.T) {
	runFailover(t, func(t *testing.T, x *failoverFixture) {
		x.change(func() { x.address, x.unreachable = true, true })
		x.want(0, errNoCluster, 0)
		start := time.Now()
		if err := x.Close(t.Context()); err != nil || time.Since(start) > 0 {
			t.Errorf("Close returned %v after %v, want nil at once", err, time.Since(start))
		}
	})
}

func TestFailoverCloseReturnsOnlyItsOwnError(t *testing.T) {
	for active, want := range map[bool]error{true: errFake, false: nil} {
		runFailover(t, func(t *testing.T, x *failoverFixture) {
			x.setAddress(true)
			x.change(func() { x.servers[0].closeErr, x.address = errFake, active })
			if err := x.Close(t.Context()); !errors.Is(err, want) || !x.servers[0].closed {
				t.Errorf("active %v: Close returned %v, want %v; closed: %v", active, err, want, x.servers[0].closed)
			}
		})
	}
}

func TestIsLocalAddress(t *testing.T) {
	// 127.0.0.2 is in the network of lo, and a socket can bind to it.
	for text, want := range map[string]bool{"127.0.0.1": true, "::ffff:127.0.0.1": true, "127.0.0.2": false} {
		if got, err := isLocalAddress(netip.MustParseAddr(text)); err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", text, got, err, want)
		}
	}
}
