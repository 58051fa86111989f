package conduit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ports"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/replication/internal/relay"
)

const (
	secret = relay.Secret("0123456789abcdef0123456789abcdef")
	// patience bounds waits that end at once on an idle machine.
	patience = time.Minute
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is a conduit for the sites a and b, on two ports.
type fixture struct {
	*Conduit
	t        *testing.T
	ctx      context.Context
	registry *prometheus.Registry
	mu       sync.Mutex
	log      bytes.Buffer
}

func start(t *testing.T, timeout time.Duration) *fixture {
	port, err := ports.Reserve()
	must(t, err)
	defer port.Release()
	addr, err := net.ResolveTCPAddr("tcp", port.Addr)
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	f := &fixture{t: t, ctx: ctx, registry: prometheus.NewRegistry()}
	f.Conduit, err = Start(Config{
		Secret: string(secret), Bind: "127.0.0.1", Sites: [2]Site{{Name: "a"}, {Name: "b", Port: addr.Port}},
		Timeout: timeout, Logger: slog.New(slog.NewTextHandler(f, nil)), Registerer: f.registry,
	})
	must(t, err)
	t.Cleanup(f.Close)
	return f
}

func (f *fixture) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Write(p)
}

func (f *fixture) awaitLog(text string) {
	f.t.Helper()
	testkit.Eventually(f.t, "the log to say "+text, func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return strings.Contains(f.log.String(), text)
	})
}

// metric returns the sum of the samples that have a label with the given value.
func (f *fixture) metric(name, label string) (sum float64) {
	families, err := f.registry.Gather()
	must(f.t, err)
	for _, family := range families {
		for _, m := range family.Metric {
			for _, l := range m.Label {
				if family.GetName() == "claudefs_conduit_"+name && l.GetValue() == label {
					sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
				}
			}
		}
	}
	return sum
}

func (f *fixture) dial(site string, claim relay.Claim) *relay.Stream {
	f.t.Helper()
	s, err := dialRelay(f.ctx, f.Addr(site), secret.Token(site), claim)
	must(f.t, err)
	f.t.Cleanup(func() { s.Close() })
	return s
}

// connect opens a TCP connection that says nothing.
func (f *fixture) connect() net.Conn {
	conn, err := net.Dial("tcp", f.Addr("a"))
	must(f.t, err)
	f.t.Cleanup(func() { conn.Close() })
	must(f.t, conn.SetDeadline(time.Now().Add(patience)))
	return conn
}

func (f *fixture) secure(conn net.Conn, token relay.Token) *relay.Conn {
	config, err := token.Key.TLSConfig(token.Site, relay.ALPN)
	must(f.t, err)
	secured, err := relay.Secure(f.ctx, conn, config, true)
	must(f.t, err)
	return secured
}

// tracked returns the numbers of unauthenticated connections and of those of site a.
func (f *fixture) tracked() [2]int {
	f.gate.mu.Lock()
	defer f.gate.mu.Unlock()
	return [2]int{len(f.gate.unauthenticated), len(f.gate.authenticated[0])}
}

func wantEnd(t *testing.T, s *relay.Stream, data, cause string) {
	t.Helper()
	if got, err := io.ReadAll(s); string(got) != data || !errors.Is(err, cfs.Unavailable) || !strings.Contains(err.Error(), cause) {
		t.Errorf("read %q, %v; want %q, %q", got, err, data, cause)
	}
}

func TestRelaysEachLaneSeparately(t *testing.T) {
	f := start(t, patience)
	lanes := []relay.Lane{relay.Changes}
	for i := range relay.MaxBulkLanes {
		lanes = append(lanes, relay.BulkLane(relay.MaxBulkLanes-1-i)) // Bulk lanes open in any order.
	}
	var a, b [relay.LaneLimit]*relay.Stream
	for _, lane := range lanes {
		a[lane], b[lane] = f.dial("a", relay.Claim{Lane: lane}), f.dial("b", relay.Claim{Lane: lane})
		must(t, errors.Join(a[lane].AwaitPeer(), b[lane].AwaitPeer()))
	}
	f.dial("a", relay.Claim{Lane: relay.Probe})
	if a[0].Peer() != "b" || b[0].Peer() != "a" || f.metric("connected", "a") != 2 || f.metric("streams_total", "a") != float64(len(lanes)) {
		t.Errorf("peers %q and %q, with %v streams of a", a[0].Peer(), b[0].Peer(), f.metric("connected", "a"))
	}
	for _, lane := range lanes {
		_, err := io.WriteString(a[lane], strconv.Itoa(int(lane)))
		must(t, err)
		a[lane].Drain()
		wantEnd(t, b[lane], strconv.Itoa(int(lane)), "a disconnected")
	}
	if got := [3]float64{f.metric("relayed_bytes_total", "a"), f.metric("relayed_bytes_total", "b"), f.metric("connected", "b")}; got != [3]float64{float64(len(lanes)), 0, 0} {
		t.Errorf("bytes of a, bytes of b, streams of b: %v", got)
	}
}

func TestNewChangesStreamReplacesAllLanes(t *testing.T) {
	f := start(t, patience)
	changes, other := f.dial("a", relay.Claim{}), f.dial("b", relay.Claim{})
	bulk, last := f.dial("a", relay.Claim{Lane: relay.Bulk}), f.dial("a", relay.Claim{Lane: relay.LaneLimit - 1})
	must(t, errors.Join(changes.AwaitPeer(), other.AwaitPeer()))
	waiting := f.dial("a", relay.Claim{})
	wantEnd(t, changes, "", "replaced by a newer connection of a")
	wantEnd(t, bulk, "", "replaced by a newer connection of a")
	wantEnd(t, last, "", "replaced by a newer connection of a")
	wantEnd(t, other, "", "a disconnected")

	joined := make(chan error)
	go func() { joined <- waiting.AwaitPeer() }()
	testkit.Eventually(f.t, "a heartbeat", func() bool { return waiting.Messages() > 0 })
	f.dial("b", relay.Claim{})
	must(t, <-joined)
}

func TestRefusalsReachBothEnds(t *testing.T) {
	f := start(t, patience)
	f.dial("a", relay.Claim{Term: 5})
	named := func(name string) relay.Token {
		token := secret.Token("b")
		token.Site = name
		return token
	}
	for _, tc := range []struct {
		token  relay.Token
		claim  relay.Claim
		reason string
		kind   cfs.Kind
		text   string
	}{
		{named("a"), relay.Claim{Term: 6}, reasonCertificate, cfs.Denied, "wrong certificate: its key is not from this conduit's token"},
		{named("\x1b[2J"), relay.Claim{}, reasonCertificate, cfs.Denied, `\x1b[2J`},
		{(secret + "x").Token("a"), relay.Claim{}, reasonCertificate, cfs.Denied, "cfs-conduit token "},
		{secret.Token("c"), relay.Claim{}, reasonUnknownSite, cfs.Denied, "the conduit admits a and b"},
		{secret.Token("b"), relay.Claim{}, reasonPort, cfs.Denied, "wrong port: the conduit admits b on port"},
		{secret.Token("a"), relay.Claim{Term: 6, Cluster: [16]byte{1}}, reasonSameSite, cfs.Denied, "connected with the same site id"},
		{secret.Token("a"), relay.Claim{Lane: relay.Probe, Cluster: [16]byte{1}}, reasonSameSite, cfs.Denied, "same site id"},
		{secret.Token("a"), relay.Claim{Lane: relay.Bulk, Term: 4}, reasonStaleLeader, cfs.Unavailable, "(term 5, not 4)"},
		{secret.Token("a"), relay.Claim{Lane: relay.LaneLimit}, reasonProtocol, cfs.Denied, "malformed cfs-claim-bin"},
	} {
		before := f.metric("refusals_total", tc.reason)
		if _, err := dialRelay(f.ctx, f.Addr("a"), tc.token, tc.claim); cfs.KindOf(err) != tc.kind || !strings.Contains(err.Error(), tc.text) {
			t.Errorf("got %v, want %q", err, tc.text)
		}
		f.awaitLog(tc.text)
		testkit.Eventually(f.t, "the count of "+tc.reason, func() bool { return f.metric("refusals_total", tc.reason) == before+1 })
	}
	if f.metric("connected", "a") != 1 {
		t.Error("a refused connection displaced the site")
	}
}

func TestTargetIsTheMetricsPort(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	_, err := dialRelay(t.Context(), server.Listener.Addr().String(), secret.Token("a"), relay.Claim{})
	if !errors.Is(err, cfs.Denied) || !strings.Contains(err.Error(), "use the port that --site-local or --site-remote gives a") {
		t.Error(err)
	}
}

func TestIdleConnectionsDoNotLockOutASite(t *testing.T) {
	f := start(t, patience)
	oldest := f.connect()
	testkit.Eventually(f.t, "the first connection", func() bool { return f.tracked()[0] == 1 })
	for range maxUnauthenticated - 1 {
		f.connect()
	}
	testkit.Eventually(f.t, "all connections", func() bool { return f.tracked()[0] == maxUnauthenticated })
	f.dial("a", relay.Claim{})
	if _, err := io.ReadAll(oldest); err != nil || f.tracked() != [2]int{maxUnauthenticated - 1, 1} {
		t.Errorf("the oldest connection: %v; tracked: %v", err, f.tracked())
	}
}

func TestUnauthenticatedConnectionExpires(t *testing.T) {
	f := start(t, 10*time.Millisecond)
	_, err := io.ReadAll(f.connect())
	must(t, err)
	testkit.Eventually(f.t, "its removal", func() bool { return f.tracked() == [2]int{} })
}

// A connection can be evicted or expire between its TLS handshake and its promotion.
func TestClosedConnectionDoesNotCountAgainstSite(t *testing.T) {
	for name, tc := range map[string]struct {
		timeout time.Duration
		newer   int
	}{"evicted": {patience, maxUnauthenticated}, "expired": {time.Millisecond, 0}} {
		f := start(t, tc.timeout)
		near, far := net.Pipe()
		s := f.gate.track(near)
		for range tc.newer {
			other, _ := net.Pipe()
			f.gate.track(other)
		}
		_, err := io.ReadAll(far)
		must(t, err)
		if r := f.gate.promote(s, 0); r == nil || f.tracked()[1] != 0 {
			t.Errorf("%s: refusal %v, and the site has %d connections", name, r, f.tracked()[1])
		}
	}
}

func TestBindIsNotASocketFile(t *testing.T) {
	t.Chdir(t.TempDir())
	_, err := Start(Config{Secret: string(secret), Bind: "unix", Sites: [2]Site{{Name: "a"}, {Name: "b"}}})
	if !errors.Is(err, cfs.Usage) {
		t.Errorf("got %v, want a usage error", err)
	}
}

func TestSiteConnectionLimit(t *testing.T) {
	f := start(t, patience)
	var last net.Conn
	for range maxSiteConns {
		last = f.secure(f.connect(), secret.Token("a"))
	}
	testkit.Eventually(f.t, "all connections", func() bool { return f.tracked()[1] == maxSiteConns })
	if _, err := dialRelay(f.ctx, f.Addr("a"), secret.Token("a"), relay.Claim{}); !errors.Is(err, cfs.Unavailable) || !strings.Contains(err.Error(), fmt.Sprint("a already has ", maxSiteConns)) {
		t.Error(err)
	}
	f.dial("b", relay.Claim{})
	last.Close()
	testkit.Eventually(f.t, "room", func() bool { return f.tracked()[1] < maxSiteConns })
	f.dial("a", relay.Claim{})
}

func TestOversizedMessageEndsTheStream(t *testing.T) {
	f := start(t, patience)
	a, b := f.dial("a", relay.Claim{}), f.dial("b", relay.Claim{})
	must(t, errors.Join(a.AwaitPeer(), b.AwaitPeer()))
	_, err := a.Write(make([]byte, relay.MaxMessageBytes+1))
	must(t, err)
	wantEnd(t, a, "", "larger than max")
	wantEnd(t, b, "", "a disconnected")
}

// Dashboards depend on these names and labels, so the list may only grow.
func TestMetricNames(t *testing.T) {
	families, err := start(t, patience).registry.Gather()
	must(t, err)
	var got []string
	for _, family := range families {
		line := family.GetName() + " " + family.GetType().String()
		for _, label := range family.Metric[0].Label {
			line += " " + label.GetName()
		}
		got = append(got, line)
	}
	want := []string{
		"claudefs_conduit_connected GAUGE lane site",
		"claudefs_conduit_refusals_total COUNTER reason",
		"claudefs_conduit_relayed_bytes_total COUNTER lane site",
		"claudefs_conduit_streams_total COUNTER lane site",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestInvalidConfig(t *testing.T) {
	for want, cfg := range map[string]Config{
		"too short":         {Secret: "short", Sites: [2]Site{{Name: "a"}, {Name: "b"}}},
		`same site id "a"`:  {Secret: string(secret), Sites: [2]Site{{Name: "a"}, {Name: "a"}}},
		"invalid site name": {Secret: string(secret), Sites: [2]Site{{Name: "a"}}},
		"invalid port -1":   {Secret: string(secret), Sites: [2]Site{{Name: "a"}, {Name: "b", Port: -1}}},
	} {
		cfg.Bind = "127.0.0.1"
		if _, err := Start(cfg); !errors.Is(err, cfs.Usage) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func dialRelay(ctx context.Context, addr string, token relay.Token, claim relay.Claim) (*relay.Stream, error) {
	socket, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	return relay.Open(ctx, socket, addr, token, claim)
}
