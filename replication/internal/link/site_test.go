package link

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/replication/conduit"
)

const (
	testSecret = "0123456789abcdef0123456789abcdef"
	// patientTimeout keeps a starved machine from looking like a dead peer.
	patientTimeout = time.Minute
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t testing.TB, err error, kind cfs.Kind, text string) {
	t.Helper()
	if err == nil || cfs.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v (%s), want %q (%s)", err, cfs.KindOf(err).Name(), text, kind.Name())
	}
}

// startConduit starts a conduit for the sites a and b, and returns its address.
func startConduit(t testing.TB, change ...func(*conduit.Config)) (*conduit.Conduit, string) {
	cfg := conduit.Config{Secret: testSecret, Bind: "127.0.0.1", Sites: [2]conduit.Site{{Name: "a"}, {Name: "b"}}, Timeout: patientTimeout, Network: testNetwork}
	for _, f := range change {
		f(&cfg)
	}
	c, err := conduit.Start(cfg)
	must(t, err)
	t.Cleanup(c.Close)
	return c, c.Addr("a")
}

// site stands in for the replicated state of a cluster.
type site struct {
	t      testing.TB
	mu     sync.Mutex
	stored []byte
	steps  []Step // of the successful calls of Pair
}

func newSite(t testing.TB, name string) *site {
	s := &site{t: t}
	s.useSecret(name, testSecret)
	return s
}

func (s *site) useSecret(name, secret string) {
	token, err := conduit.Token(secret, name)
	must(s.t, err)
	s.change(func(t Trust) (Trust, error) { return t.WithConduit(name, token) })
}

func (s *site) trust() Trust {
	s.mu.Lock()
	defer s.mu.Unlock()
	trust, err := ParseTrust(s.stored)
	if err != nil {
		s.t.Error(err)
	}
	return trust
}

func (s *site) change(f func(Trust) (Trust, error)) {
	s.t.Helper()
	next, err := f(s.trust())
	must(s.t, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored = next.Bytes()
}

func (s *site) invite(ttl time.Duration) (token string) {
	s.change(func(t Trust) (next Trust, err error) {
		next, token, err = t.Invite(time.Now().Add(ttl))
		return next, err
	})
	return token
}

// join uses a slow clock, so that only the inviter judges the expiry.
func (s *site) join(token string) {
	s.change(func(t Trust) (Trust, error) { return t.Join(token, time.Unix(0, 0)) })
}

func (s *site) pair(_ context.Context, peer Peer, old, next Trust) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if string(s.stored) != string(old.Bytes()) {
		return cfs.Conflict
	}
	s.stored, s.steps = next.Bytes(), append(s.steps, peer.Pairing)
	return nil
}

// start runs a leader of the site. Its hello is Trust.String, and its handler echoes the request.
func (s *site) start(target string, change ...func(*Config)) *Link {
	cfg := Config{
		Target: target, Timeout: patientTimeout, Network: testNetwork, Pair: s.pair,
		Local: func(context.Context) (Trust, []byte, error) {
			trust := s.trust()
			return trust, []byte(trust.String()), nil
		},
		Check:   func(Peer) error { return nil },
		Handler: func(_ context.Context, request []byte) ([]byte, error) { return request, nil },
	}
	for _, f := range change {
		f(&cfg)
	}
	l := Start(cfg)
	s.t.Cleanup(l.Close)
	return l
}

func handler(f func(context.Context, []byte) ([]byte, error)) func(*Config) {
	return func(c *Config) { c.Handler = f }
}

// invitedSites returns two sites that pair when they first connect.
func invitedSites(t testing.TB) (a, b *site) {
	a, b = newSite(t, "a"), newSite(t, "b")
	b.join(a.invite(time.Hour))
	return a, b
}

func await(t testing.TB, l *Link, what string, done func(Status) bool) Status {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patientTimeout)
	defer cancel()
	s, err := l.Wait(ctx, done)
	if err != nil {
		t.Fatalf("waiting for %s: %v; the link is %v: %v", what, err, s.State, s.Err)
	}
	return s
}

func awaitError(t testing.TB, l *Link, text string) Status {
	t.Helper()
	return await(t, l, text, func(s Status) bool { return s.Err != nil && strings.Contains(s.Err.Error(), text) })
}

func awaitRefusal(t testing.TB, text string, links ...*Link) {
	t.Helper()
	for _, l := range links {
		if s := awaitError(t, l, text); !s.Refused || s.Connects != 0 {
			t.Fatalf("%v: refused %t after %d connections, want a refusal and none", s.Err, s.Refused, s.Connects)
		}
	}
}

// awaitCalls waits until each link can call its peer with both kinds of call.
func awaitCalls(t testing.TB, links ...*Link) {
	t.Helper()
	for _, l := range links {
		for _, bulk := range []bool{false, true} {
			await(t, l, "a call", func(Status) bool {
				_, err := l.Call(t.Context(), bulk, nil)
				if err != nil && !errors.Is(err, cfs.Unavailable) {
					t.Fatal(err)
				}
				return err == nil
			})
		}
	}
}
