package wire

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// scriptedServers are the servers a, b and c, which respond as a script says.
type scriptedServers struct {
	addrs []string
	mu    sync.Mutex
	asked string // one letter for each request received
}

// newScriptedServers starts a server for each word of script: "ok", "down" (it does not listen),
// "hang", ">b" (redirect to b), or the name of an error kind.
func newScriptedServers(t *testing.T, script string) (*scriptedServers, LeaderConfig) {
	s := &scriptedServers{}
	kinds := map[string]cfs.Kind{}
	for k := cfs.Kind(1); k.Valid(); k++ {
		kinds[k.Name()] = k
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, word := range strings.Fields(script) {
		addr := unixPrefix + filepath.Join(t.TempDir(), "down")
		handler := func(ctx context.Context, _ *Request) (Response, error) {
			s.mu.Lock()
			s.asked += string(rune('a' + i))
			s.mu.Unlock()
			switch {
			case word == "ok":
				return Response{}, nil
			case word == "hang":
				<-ctx.Done()
				return Response{}, ctx.Err()
			case word[0] == '>':
				return Response{}, NotLeaderError("test", s.addrs[word[1]-'a'])
			}
			return Response{}, cfs.E("test", kinds[word], nil)
		}
		if word != "down" {
			_, addr = serve(t, "tcp", ServerConfig{Handler: handlerFunc(handler)})
			connectTo(t, addr) // Wait until it serves.
		}
		s.addrs = append(s.addrs, addr)
	}
	pool := NewPool(DialConfig{Network: testNetwork, DialTimeout: time.Minute}, 1)
	t.Cleanup(func() { pool.Close() })
	return s, LeaderConfig{Pool: pool, Servers: func() []string { return s.addrs }}
}

func TestLeaderCalls(t *testing.T) {
	for _, c := range []struct {
		name, script string
		once, self   bool // use CallOnce; the caller is server a
		asked        string
		kind         cfs.Kind
		unsure       bool
	}{
		{name: "leader first", script: "ok down", asked: "a"},
		{name: "redirect", script: ">c down ok", asked: "ac", unsure: true},
		{name: "rotation", script: "down unavailable ok", asked: "bc", unsure: true},
		{name: "stale redirect", script: "down >a ok", asked: "bc", unsure: true},
		{name: "final error", script: "not_found ok", asked: "a", kind: cfs.NotFound},
		{name: "one denial", script: "denied ok", asked: "ab"},
		{name: "all deny", script: "denied denied denied", asked: "abc", kind: cfs.Denied},
		{name: "all others deny", script: "not_leader denied denied", self: true, asked: "abc", kind: cfs.Denied, unsure: true},
		{name: "some deny", script: "not_leader denied denied", asked: "abcabc", kind: cfs.Busy, unsure: true},
		{name: "once: not sent or rejected", script: "down overloaded >d ok", once: true, asked: "bcd"},
		{name: "once: outcome unknown", script: "unavailable ok", once: true, asked: "a", kind: cfs.Unavailable},
		{name: "once: denied", script: "denied ok", once: true, asked: "a", kind: cfs.Denied},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			s, cfg := newScriptedServers(t, c.script)
			if c.self {
				cfg.Self = s.addrs[0]
			}
			cfg.Retry = func(a Attempt) error {
				if a.N == 6 {
					return cfs.Busy
				}
				return nil
			}
			var unsure bool
			var err error
			if l := NewLeader(cfg); c.once {
				err = l.CallOnce(t.Context(), OpAdmin, &wirepb.Admin{}, nil)
			} else {
				unsure, err = l.Call(t.Context(), OpQuery, &wirepb.Query{}, nil)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.asked != c.asked || cfs.KindOf(err) != c.kind || unsure != c.unsure {
				t.Errorf("asked %q, error %v, unsure %v; want %q, %s, %v", s.asked, err, unsure, c.asked, c.kind.Name(), c.unsure)
			}
		})
	}
}

func TestLeaderLeavesHungServer(t *testing.T) { inBubble(t, testLeaderLeavesHungServer) }

func testLeaderLeavesHungServer(t *testing.T) {
	s, cfg := newScriptedServers(t, "hang ok")
	cfg.AttemptTimeout = 100 * time.Millisecond
	l := NewLeader(cfg)
	if unsure, err := l.Call(t.Context(), OpQuery, &wirepb.Query{}, nil); err != nil || !unsure || l.Addr() != s.addrs[1] {
		t.Errorf("error %v, unsure %v, leader %s; want nil, true, %s", err, unsure, l.Addr(), s.addrs[1])
	}
}

func TestLeaderCallEnds(t *testing.T) { inBubble(t, testLeaderCallEnds) }

func testLeaderCallEnds(t *testing.T) {
	for _, want := range []cfs.Kind{cfs.Canceled, cfs.Closed} {
		_, cfg := newScriptedServers(t, ">b >a")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan struct{})
		cfg.Done = done
		cfg.Retry = func(a Attempt) error {
			if a.N == 3 && want == cfs.Closed {
				close(done)
			} else if a.N == 3 {
				cancel()
			}
			return nil
		}
		_, err := NewLeader(cfg).Call(ctx, OpQuery, &wirepb.Query{}, nil)
		if cfs.KindOf(err) != want || !errors.Is(err, cfs.NotLeader) {
			t.Errorf("got %v, want kind %s with the last attempt's error", err, want.Name())
		}
	}
}

func TestLeaderSurvivesCancellation(t *testing.T) {
	s, cfg := newScriptedServers(t, "ok ok")
	l := NewLeader(cfg)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := l.Try(ctx, OpQuery, &wirepb.Query{}, nil); cfs.KindOf(err) != cfs.Canceled || l.Addr() != s.addrs[0] {
		t.Errorf("error %v, leader %s; want a cancellation and %s", err, l.Addr(), s.addrs[0])
	}
}

func TestLeaderFailover(t *testing.T) {
	servers := []string{"a", "b", "c"}
	l := NewLeader(LeaderConfig{Servers: func() []string { return servers }})
	servers = []string{"a", "c"}
	for _, step := range []struct{ from, to, want string }{{"a", "", "c"}, {"b", "", "c"}, {"b", "a", "c"}, {"c", "a", "a"}, {"a", "a", "c"}} {
		if l.Failover(step.from, NotLeaderError("test", step.to)); l.Addr() != step.want {
			t.Errorf("%+v: the presumed leader is %s", step, l.Addr())
		}
	}
	servers = []string{"c"}
	if l.Failover("c", cfs.Unavailable); l.Addr() != "c" {
		t.Errorf("with one server, the presumed leader is %s", l.Addr())
	}
}

func TestLeaderCallAllocs(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	_, addr := serve(t, "tcp", ServerConfig{Handler: echo(t)})
	pool := NewPool(DialConfig{}, 1)
	defer pool.Close()
	l := NewLeader(LeaderConfig{Pool: pool, Servers: func() []string { return []string{addr} }})
	ctx, req := t.Context(), &wirepb.Query{}
	var errs [2]error
	direct := testing.AllocsPerRun(500, func() { _, errs[0] = pool.Call(ctx, addr, OpQuery, req, nil, nil, nil) })
	led := testing.AllocsPerRun(500, func() { _, errs[1] = l.Call(ctx, OpQuery, req, nil) })
	if err := errors.Join(errs[:]...); err != nil || led > direct {
		t.Errorf("Leader.Call allocates %v times and Pool.Call %v times; error %v", led, direct, err)
	}
}
