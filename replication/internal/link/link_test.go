package link

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster/proxy"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/replication/conduit"
	"github.com/claudefs/claudefs/replication/internal/relay"
)

// connect returns the links of two paired sites, with the changes applied to b.
func connect(t testing.TB, change ...func(*Config)) (la, lb *Link) {
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	la, lb = a.start(addr), b.start(addr, change...)
	for _, l := range []*Link{la, lb} {
		await(t, l, "the connection", func(s Status) bool { return s.State == Connected })
	}
	return la, lb
}

func newProxy(t testing.TB, target string) *proxy.Proxy {
	p, err := proxy.New("127.0.0.1:0", target)
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

// sized returns a handler that responds with as many bytes of data as the request says.
func sized(data []byte) func(*Config) {
	return handler(func(_ context.Context, request []byte) ([]byte, error) {
		n, _ := strconv.Atoi(string(request))
		return data[:n], nil
	})
}

func TestConcurrentCallsInBothDirections(t *testing.T) {
	t.Parallel()
	la, lb := connect(t)
	data := make([]byte, MaxRequest+8)
	rand.Read(data)
	var calls sync.WaitGroup
	for i, size := range []int{0, 1, recordBytes, chunkBytes - 1, chunkBytes, chunkBytes + 1, 2 * chunkBytes, MaxRequest} {
		for _, l := range []*Link{la, lb} {
			for _, bulk := range []bool{false, true} {
				calls.Go(func() {
					request := data[i : i+size]
					if got, err := l.Call(t.Context(), bulk, request); err != nil || !bytes.Equal(got, request) {
						t.Errorf("echo of %d bytes: got %d bytes, %v", size, len(got), err)
					}
				})
			}
		}
	}
	calls.Wait()
}

func TestSizeLimits(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	data := make([]byte, MaxResponse+1)
	data[MaxResponse-1] = 1
	la, _ := connect(t, sized(data))
	_, err := la.Call(t.Context(), true, data[:MaxRequest+1])
	wantError(t, err, cfs.TooBig, "request of")
	_, err = la.Call(t.Context(), true, fmt.Append(nil, MaxResponse+1))
	wantError(t, err, cfs.TooBig, "response of")
	if got, err := la.Call(t.Context(), true, fmt.Append(nil, MaxResponse)); !bytes.Equal(got, data[:MaxResponse]) {
		t.Fatalf("got %d bytes, %v", len(got), err)
	}
}

func TestHandlerErrorsSurvive(t *testing.T) {
	t.Parallel()
	cases := []struct {
		err  error
		kind cfs.Kind
		text string
	}{
		{cfs.Errorf("read stripe 7", cfs.Corrupt, "bad checksum"), cfs.Corrupt, "read stripe 7: corrupt data: bad checksum"},
		{cfs.NotFound, cfs.NotFound, "no such file or directory"},
		{context.DeadlineExceeded, cfs.Timeout, "context deadline exceeded"},
		{errors.New("a\x1b[2J\xff"), cfs.IO, `a\x1b[2J\xff`},
		{errors.New(strings.Repeat("x", 2*maxErrorText)), cfs.IO, strings.Repeat("x", maxErrorText)},
	}
	la, _ := connect(t, handler(func(_ context.Context, request []byte) ([]byte, error) { return nil, cases[request[0]].err }))
	for i, tc := range cases {
		if _, err := la.Call(t.Context(), false, []byte{byte(i)}); cfs.KindOf(err) != tc.kind || err.Error() != tc.text {
			t.Errorf("got %q (%s), want %q (%s)", err, cfs.KindOf(err).Name(), tc.text, tc.kind.Name())
		}
	}
}

func TestLongPollsAndCancellation(t *testing.T) {
	t.Parallel()
	started, ended := make(chan bool, 2*maxCalls), make(chan bool, 2*maxCalls)
	la, lb := connect(t, handler(func(ctx context.Context, request []byte) ([]byte, error) {
		if len(request) > 0 {
			started <- true
			<-ctx.Done()
			ended <- true
		}
		return nil, ctx.Err()
	}))
	ctx, cancel := context.WithCancel(t.Context())
	results := make(chan error, 2*maxCalls)
	poll := func(ctx context.Context, size int) {
		_, err := la.Call(ctx, false, make([]byte, size))
		results <- err
	}
	for range maxCalls - 1 {
		go poll(ctx, 1)
		<-started
	}
	_, err := la.Call(t.Context(), false, nil)
	must(t, err)
	go poll(ctx, chunkBytes+1)
	<-started
	// The lane is full. The other lane and the other direction are not, and further calls wait.
	_, err = la.Call(t.Context(), true, nil)
	must(t, err)
	_, err = lb.Call(t.Context(), false, nil)
	must(t, err)
	go poll(t.Context(), 1)

	cancel()
	for range maxCalls {
		wantError(t, <-results, cfs.Canceled, "canceled")
		<-ended
	}
	<-started
	lb.Close()
	wantError(t, <-results, cfs.Unavailable, "not connected")
	if len(ended) != 1 {
		t.Error("Close did not wait for the handler")
	}
}

// gatedConn records the frames written to it, and lets the test act after the first write.
type gatedConn struct {
	bytes.Buffer
	afterFirst, onFlush func()
}

func (c *gatedConn) Queue(p []byte) (int, error) {
	if c.Len() == 0 {
		defer c.afterFirst()
	}
	return c.Write(p)
}

func (c *gatedConn) Flush() error {
	c.onFlush()
	return nil
}

func TestSmallMessagesOvertakeLargeOnes(t *testing.T) {
	ctx, fail := context.WithCancelCause(t.Context())
	conn := &gatedConn{onFlush: func() { fail(nil) }}
	l := newLane(ctx, fail, conn, nil)
	conn.afterFirst = func() { l.send(envelope{typ: frameRequest, id: 2}, false) }
	l.send(envelope{typ: frameRequest, id: 1, data: make([]byte, 2*chunkBytes)}, true)
	l.send(envelope{typ: frameCancel, id: 1}, true)
	_ = l.writeLoop()
	frames := frameReader{r: conn}
	for _, want := range []envelope{{typ: frameRequest, id: 2}, {typ: frameRequest, id: 1}, {typ: frameCancel, id: 1}} {
		if got, err := frames.next(); err != nil || got.typ != want.typ || got.id != want.id {
			t.Fatalf("got type %d for call %d, %v; want %+v", got.typ, got.id, err, want)
		}
	}
}

// A receiver that reads nothing stands in for a long round trip: the windows alone must let 64 MiB
// leave the sender on each hop.
func TestFlowControlWindow(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	_, addr := startConduit(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.TimeLimit(patientTimeout))
	defer cancel()
	var streams []*relay.Stream
	for _, name := range []string{"a", "b"} {
		s, err := dialRelay(ctx, addr, relay.Secret(testSecret).Token(name), relay.Claim{})
		must(t, err)
		defer s.Close()
		streams = append(streams, s)
	}
	must(t, streams[0].AwaitPeer())
	message := make([]byte, relay.BatchBytes)
	for range 2 * (64 << 20) / len(message) {
		_, err := streams[0].Write(message)
		must(t, err)
	}
	must(t, ctx.Err())
}

func TestConduitSeesNoPlaintext(t *testing.T) {
	t.Parallel()
	// This relay opens both sites' streams with keys from the conduit's secret, and records exactly
	// what a conduit forwards.
	_, addrA := startConduit(t)
	_, addrB := startConduit(t)
	var mu sync.Mutex
	var relayed []byte
	record := writerFunc(func(p []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		relayed = append(relayed, p...)
		return len(p), nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	var copiers sync.WaitGroup
	defer copiers.Wait()
	defer cancel()
	a, b := invitedSites(t)
	invite := a.trust().r.Invite
	la, lb := a.start(addrA), b.start(addrB)
	for lane := range relay.LaneLimit {
		if lane == relay.Probe {
			continue
		}
		toA, err := dialRelay(ctx, addrA, relay.Secret(testSecret).Token("b"), relay.Claim{Lane: lane})
		must(t, err)
		defer toA.Close()
		toB, err := dialRelay(ctx, addrB, relay.Secret(testSecret).Token("a"), relay.Claim{Lane: lane})
		must(t, err)
		defer toB.Close()
		must(t, errors.Join(toA.AwaitPeer(), toB.AwaitPeer()))
		copiers.Go(func() { _, _ = io.Copy(toA, io.TeeReader(toB, record)) })
		copiers.Go(func() { _, _ = io.Copy(toB, io.TeeReader(toA, record)) })
	}
	awaitCalls(t, la, lb)
	const marker = "the content of a file"
	request := bytes.Repeat([]byte(marker), 1000)
	for _, bulk := range []bool{false, true} {
		_, err := la.Call(ctx, bulk, request)
		must(t, err)
	}
	mu.Lock()
	defer mu.Unlock()
	if len(relayed) < 4*len(request) {
		t.Errorf("recorded only %d bytes", len(relayed))
	}
	for _, plain := range []string{marker, `"hello"`, `"proof"`, string(invite[:])} {
		if bytes.Contains(relayed, []byte(plain)) {
			t.Errorf("the relayed bytes contain %q", plain)
		}
	}
}

func TestConduitIsReplaced(t *testing.T) { inBubble(t, testConduitIsReplaced) }

func testConduitIsReplaced(t *testing.T) {
	const port, addr = 9401, "127.0.0.1:9401"
	start := func(secret string) *conduit.Conduit {
		c, _ := startConduit(t, func(c *conduit.Config) {
			c.Secret, c.Sites[0].Port, c.Sites[1].Port = secret, port, port
		})
		return c
	}
	a, b := invitedSites(t)
	la := a.start(addr)
	awaitError(t, la, "connection refused")
	wantError(t, CheckConduit(t.Context(), Config{Target: addr, Network: testNetwork}, a.trust()), cfs.Unavailable, "conduit "+addr)
	c := start(testSecret)
	if s := awaitError(t, la, "waiting for b to connect"); s.State != WaitingForPeer || s.Refused {
		t.Errorf("status: %+v", s)
	}
	lb := b.start(addr)
	awaitCalls(t, la, lb)

	c.Close()
	c = start(testSecret)
	awaitCalls(t, la, lb)

	c.Close()
	start("new" + testSecret)
	for name, l := range map[string]*Link{"a": la, "b": lb} {
		if s := awaitError(t, l, "wrong certificate: it does not match the conduit token of "+name); !s.Refused {
			t.Errorf("not a refusal: %v", s.Err)
		}
	}
	a.useSecret("a", "new"+testSecret)
	b.useSecret("b", "new"+testSecret)
	la.Reconnect()
	lb.Reconnect()
	awaitCalls(t, la, lb)
}

func TestNewLeaderReplacesDeposedOne(t *testing.T) { inBubble(t, testNewLeaderReplacesDeposedOne) }

func testNewLeaderReplacesDeposedOne(t *testing.T) {
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	leader := func(term uint64) *Link {
		return a.start(addr, func(c *Config) { c.Term = term }, handler(func(context.Context, []byte) ([]byte, error) {
			return fmt.Append(nil, term), nil
		}))
	}
	deposed, lb := leader(1), b.start(addr)
	awaitCalls(t, deposed, lb)
	current := leader(2)
	awaitCalls(t, current, lb)
	if s := awaitError(t, deposed, "a newer leader of a is connected"); s.Refused {
		t.Errorf("a change of leader is reported as a refusal: %v", s.Err)
	}
	await(t, lb, "a call to the new leader", func(Status) bool {
		got, _ := lb.Call(t.Context(), true, nil)
		return string(got) == "2"
	})
}

func TestSecondClusterWithSameSiteID(t *testing.T) { inBubble(t, testSecondClusterWithSameSiteID) }

func testSecondClusterWithSameSiteID(t *testing.T) {
	_, addr := startConduit(t)
	a, b := invitedSites(t)
	la, lb := a.start(addr), b.start(addr)
	awaitCalls(t, la, lb)
	awaitRefusal(t, `another cluster is connected with the same site id "a"`, newSite(t, "a").start(addr, func(c *Config) { c.Term = 9 }))
	probe := func(s *site) error {
		return CheckConduit(t.Context(), Config{Target: addr, Network: testNetwork}, s.trust())
	}
	must(t, probe(a))
	wantError(t, probe(newSite(t, "a")), cfs.Denied, "same site id")
	wantError(t, probe(newSite(t, "c")), cfs.Denied, `unknown site "c"`)
	awaitCalls(t, la, lb)
	if n := la.Status().Connects; n != 1 {
		t.Errorf("the first cluster connected %d times", n)
	}
}

func TestSilenceIsNoticed(t *testing.T) {
	run := func(name string, test func(*testing.T)) { t.Run(name, func(t *testing.T) { inBubble(t, test) }) }
	impatient := func(c *Config) { c.Timeout = 2 * time.Second }
	run("by a connected site", func(t *testing.T) {
		_, addr := startConduit(t)
		a, b := invitedSites(t)
		var hole blackHole
		la, lb := a.start(addr, impatient), b.start(addr, hole.install)
		awaitCalls(t, la, lb)
		hole.on.Store(true)
		_, err := la.Call(t.Context(), false, nil)
		wantError(t, err, cfs.Unavailable, "not connected")
		hole.on.Store(false)
		awaitCalls(t, la, lb)
	})
	run("by a waiting site", func(t *testing.T) {
		_, addr := startConduit(t)
		var hole blackHole
		la := newSite(t, "a").start(addr, hole.install, impatient)
		await(t, la, "the conduit", func(s Status) bool { return s.State == WaitingForPeer })
		hole.on.Store(true)
		awaitError(t, la, "no response within 2s") // of the next attempt
	})
	run("by the conduit", func(t *testing.T) {
		_, addr := startConduit(t, func(c *conduit.Config) { c.Timeout = time.Second })
		a, b := invitedSites(t)
		var hole blackHole
		la, lb := a.start(addr, func(c *Config) { c.Timeout = time.Hour }), b.start(addr, hole.install)
		awaitCalls(t, la, lb)
		hole.on.Store(true)
		awaitError(t, la, "waiting for b")
	})
}

// Sender, conduit and receiver together allocate the response and little else.
func TestBulkAllocations(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates, and empties pools")
	}
	const size, calls = 1 << 20, 64
	la, _ := connect(t, sized(make([]byte, size)))
	var before, after runtime.MemStats
	for i := range 2 * calls {
		if i == calls {
			runtime.ReadMemStats(&before)
		}
		_, err := la.Call(t.Context(), true, fmt.Append(nil, size))
		must(t, err)
	}
	runtime.ReadMemStats(&after)
	bytes, objects := (after.TotalAlloc-before.TotalAlloc)/calls, (after.Mallocs-before.Mallocs)/calls
	t.Logf("%d bytes in %d allocations per MiB", bytes, objects)
	if bytes > 2*size || objects > 1000 {
		t.Error("want at most 2 MiB in 1000 allocations")
	}
}

// BenchmarkCall measures both sites and the conduit in one process. With a one-way delay, a proxy
// runs between the conduit and the responding site.
func BenchmarkCall(b *testing.B) {
	for _, tc := range []struct {
		size, callers int
		delay         time.Duration
	}{{4 << 10, 1, 0}, {1 << 20, 64, 0}, {1 << 20, 64, time.Microsecond}, {1 << 20, 64, 50 * time.Millisecond}} {
		b.Run(fmt.Sprintf("bytes=%d/callers=%d/delay=%v", tc.size, tc.callers, tc.delay), func(b *testing.B) {
			_, addr := startConduit(b)
			siteA, siteB := invitedSites(b)
			la := siteA.start(addr)
			if tc.delay > 0 {
				p := newProxy(b, addr)
				p.SetDelay(tc.delay, tc.delay)
				addr = p.Addr()
			}
			awaitCalls(b, la, siteB.start(addr, sized(make([]byte, tc.size))))
			b.SetBytes(int64(tc.size))
			b.ResetTimer()
			var callers sync.WaitGroup
			for first := range tc.callers {
				callers.Go(func() {
					for i := first; i < b.N; i += tc.callers {
						if _, err := la.Call(b.Context(), true, fmt.Append(nil, tc.size)); err != nil {
							b.Error(err)
						}
					}
				})
			}
			callers.Wait()
		})
	}
}

func dialRelay(ctx context.Context, addr string, token relay.Token, claim relay.Claim) (*relay.Stream, error) {
	socket, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	return relay.Open(ctx, socket, addr, token, claim)
}
