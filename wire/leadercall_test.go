package wire

import (
	"context"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestLeaderCallInSteps(t *testing.T) {
	for _, c := range []struct {
		name, script string
		serial       bool // the first server has an idle serial connection
		polled       bool
		asked        string
		kind         cfs.Kind
		unsure       bool
	}{
		{name: "success", script: "ok", serial: true, polled: true, asked: "a"},
		{name: "no serial connection", script: "ok", asked: "a"},
		{name: "redirect", script: ">b ok", serial: true, asked: "ab", unsure: true},
		{name: "final error", script: "not_found ok", serial: true, asked: "a", kind: cfs.NotFound},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, cfg := newScriptedServers(t, c.script)
			if c.serial {
				awaitIdleSerial(t, cfg.Pool, s.addrs[0])
			}
			k := NewLeader(cfg).Start(t.Context(), OpQuery, &wirepb.Query{}, nil)
			polled := k.Poll(time.Minute)
			unsure, err := k.Wait(t.Context())
			s.mu.Lock()
			defer s.mu.Unlock()
			if polled != c.polled || s.asked != c.asked || cfs.KindOf(err) != c.kind || unsure != c.unsure {
				t.Errorf("polled %v, asked %q, error %v, unsure %v; want %+v", polled, s.asked, err, unsure, c)
			}
		})
	}
}

func TestLeaderCallLeavesHungServer(t *testing.T) {
	s, cfg := newScriptedServers(t, "hang ok")
	cfg.AttemptTimeout = 100 * time.Millisecond
	awaitIdleSerial(t, cfg.Pool, s.addrs[0])
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	k := NewLeader(cfg).Start(ctx, OpQuery, &wirepb.Query{}, nil)
	if k.Poll(time.Millisecond) {
		t.Fatal("a hung server has answered")
	}
	if unsure, err := k.Wait(ctx); err != nil || !unsure {
		t.Errorf("unsure %v, error %v; want true and nil", unsure, err)
	}
}

// A serial connection cannot tell a hung leader from one that holds the request for a recalled
// lease. A caller that turned to a follower at once would lose its acknowledgements of recalls.
func TestLeaderCallRetriesStalledRequestOnSharedConnection(t *testing.T) {
	s, cfg := newScriptedServers(t, "hang ok")
	cfg.StallTimeout = 100 * time.Millisecond
	awaitIdleSerial(t, cfg.Pool, s.addrs[0])
	unsure, err := NewLeader(cfg).Start(t.Context(), OpQuery, &wirepb.Query{}, nil).Wait(t.Context())
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil || !unsure || s.asked != "aab" {
		t.Errorf("unsure %v, error %v, asked %q; want true, nil and the first server twice before the second", unsure, err, s.asked)
	}
}

func awaitIdleSerial(t *testing.T, p *Pool, addr string) {
	t.Helper()
	if _, err := p.Conn(t.Context(), addr); err != nil {
		t.Fatal(err)
	}
	var c *serialConn
	testkit.Eventually(t, "a serial connection is idle", func() bool { c = p.takeSerial(addr, false); return c != nil })
	p.putSerial(c, nil)
}
