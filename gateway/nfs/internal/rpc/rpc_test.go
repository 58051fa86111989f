package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/xdr"
)

const (
	testProg = 400000

	procEcho, procZeros, procFail, procWho, procCallBack, procTo = 1, 2, 3, 4, 5, 6
)

func serveTest(ctx context.Context, c *Call) error {
	switch c.Proc {
	case procEcho:
		p := c.Args.Opaque(MaxRecord)
		if err := errors.Join(c.Args.Err(), c.Reserve(ctx, len(p)+8)); err != nil {
			return err
		}
		c.Reply.Opaque(p)
	case procZeros:
		n := int(c.Args.Uint32())
		if err := c.Reserve(ctx, n+8); err != nil {
			return err
		}
		clear(c.Reply.BeginOpaque(n))
		c.Reply.EndOpaque(n)
	case procFail:
		c.Reply.Uint32(7)
		return io.ErrNoProgress
	case procWho:
		c.put(c.Cred.UID, c.Cred.GID)
		c.put(c.Cred.Groups...)
	case procCallBack:
		results, err := c.Conn.Call(ctx, testProg, 2, procEcho, Cred{}, c.Args.Rest())
		c.Reply.Fixed(results)
		return err
	case procTo:
		c.Reply.String(c.To.Addr().String())
	default:
		return ErrProcUnavail
	}
	return nil
}

func newServer(t testing.TB, cfg Config) *Server {
	s := NewServer(cfg)
	s.Register(testProg, 2, HandlerFunc(serveTest))
	s.Register(testProg, 4, HandlerFunc(serveTest))
	t.Cleanup(s.Close)
	return s
}

func listen(t *testing.T, s *Server) string {
	l := value(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { l.Close() })
	s.Serve(l)
	return l.Addr().String()
}

func value[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func dialRaw(t *testing.T, addr string) net.Conn {
	nc := value(net.Dial("tcp", addr))
	t.Cleanup(func() { nc.Close() })
	return nc
}

func words(v ...uint32) (b []byte) {
	for _, w := range v {
		b = binary.BigEndian.AppendUint32(b, w)
	}
	return b
}

func record(message []byte) []byte {
	return append(words(lastFragment|uint32(len(message))), message...)
}

func callRecord(proc uint32, args []byte) []byte {
	return record(encodeCall(1, testProg, 2, proc, Cred{}, args)[markBytes:])
}

func opaque(p []byte) []byte {
	var w xdr.Writer
	w.Opaque(p)
	return w.B
}

func readRecord(r io.Reader) []byte {
	mark := make([]byte, markBytes)
	value(io.ReadFull(r, mark))
	p := make([]byte, binary.BigEndian.Uint32(mark)&^lastFragment)
	value(io.ReadFull(r, p))
	return p
}

func wantEcho(t *testing.T, c *Conn, proc uint32, size int) {
	t.Helper()
	args := opaque(bytes.Repeat([]byte{byte(size)}, size))
	if got, err := c.Call(t.Context(), testProg, 2, proc, Cred{}, args); err != nil || !bytes.Equal(got, args) {
		t.Errorf("echo of %d bytes returned %d bytes, %v", size, len(got), err)
	}
}

func TestCallsInBothDirections(t *testing.T) {
	s := newServer(t, Config{MemoryBytes: 1})
	c := value(newServer(t, Config{}).Dial(t.Context(), listen(t, s)))
	done := make(chan bool)
	sizes := []int{0, 1, smallBytes - 44, smallBytes, 16 << 10, 100_001, 1 << 20, 1 << 20, 1 << 20}
	for _, size := range sizes {
		go func() { wantEcho(t, c, procEcho, size); done <- true }()
	}
	for range sizes {
		<-done
	}
	wantEcho(t, c, procCallBack, 10)
	testkit.Eventually(t, "all is released", func() bool { return s.Stats() == Stats{Conns: 1} })

	cred := Cred{Flavor: AuthSys, Machine: "m", UID: 5, GID: 1<<32 - 1, Groups: []uint32{7, 8}}
	if got := value(c.Call(t.Context(), testProg, 2, procWho, cred, nil)); !bytes.Equal(got, words(5, nobody, 7, 8)) {
		t.Errorf("identity = %x", got)
	}
	if _, err := c.Call(t.Context(), testProg, 2, 99, cred, nil); err != (StatusError{Status: ProcUnavail}) {
		t.Errorf("unknown procedure: %v", err)
	}
	s.Close()
	if _, err := c.Call(t.Context(), testProg, 2, procWho, cred, nil); err != ErrClosed {
		t.Errorf("call after Close: %v", err)
	}
}

func TestErrorReplies(t *testing.T) {
	nc := dialRaw(t, listen(t, newServer(t, Config{})))
	manyGroups := append([]uint32{2, testProg, 2, procWho, AuthSys, 88, 0, 0, 0, 0, 17}, make([]uint32, 19)...)
	for name, tc := range map[string]struct{ call, reply []uint32 }{
		"RPC version":      {[]uint32{3}, []uint32{msgDenied, RPCMismatch, 2, 2}},
		"truncated header": {[]uint32{2, testProg}, []uint32{0, 0, 0, GarbageArgs}},
		"program":          {[]uint32{2, 1, 2, 0, 0, 0, 0, 0}, []uint32{0, 0, 0, ProgUnavail}},
		"version":          {[]uint32{2, testProg, 3, 0, 0, 0, 0, 0}, []uint32{0, 0, 0, ProgMismatch, 2, 4}},
		"arguments":        {[]uint32{2, testProg, 2, procEcho, 0, 0, 0, 0, 9}, []uint32{0, 0, 0, GarbageArgs}},
		"handler":          {[]uint32{2, testProg, 2, procFail, 0, 0, 0, 0}, []uint32{0, 0, 0, SystemErr}},
		"reply size":       {[]uint32{2, testProg, 2, procZeros, 0, 0, 0, 0, MaxRecord}, []uint32{0, 0, 0, SystemErr}},
		"flavor":           {[]uint32{2, testProg, 2, procWho, 6, 0, 0, 0}, []uint32{msgDenied, AuthError, authBadCred}},
		"17 groups":        {manyGroups, []uint32{msgDenied, AuthError, authBadCred}},
		"verifier":         {[]uint32{2, testProg, 2, procWho, 0, 0, 0, 404}, []uint32{msgDenied, AuthError, authBadVerf}},
		"AUTH_NONE":        {[]uint32{2, testProg, 2, procWho, 0, 0, 0, 0}, []uint32{0, 0, 0, 0, nobody, nobody}},
	} {
		value(nc.Write(record(append(words(9, msgCall), words(tc.call...)...))))
		if got, want := readRecord(nc), append(words(9, msgReply), words(tc.reply...)...); !bytes.Equal(got, want) {
			t.Errorf("%s: reply = %x, want %x", name, got, want)
		}
	}
}

func TestFragments(t *testing.T) {
	nc := dialRaw(t, listen(t, newServer(t, Config{})))
	args := opaque([]byte("in pieces"))
	stream := record(words(77, msgReply, 0)) // No call waits for it.
	for piece := range slices.Chunk(callRecord(procEcho, args)[markBytes:], 3) {
		stream = append(append(stream, words(0, uint32(len(piece)))...), piece...)
	}
	value(nc.Write(append(stream, words(lastFragment)...)))
	if got := value(decodeReply(readRecord(nc)[8:])); !bytes.Equal(got, args) {
		t.Errorf("results = %q", got)
	}
}

func TestBadRecordClosesOnlyItsConnection(t *testing.T) {
	s := newServer(t, Config{})
	addr := listen(t, s)
	good := value(newServer(t, Config{}).Dial(t.Context(), addr))
	for i, stream := range [][]byte{
		words(lastFragment | (MaxRecord + 1)), words(8, 1, msgCall, MaxRecord), record(words(1)), record(words(1, 2)),
	} {
		nc := dialRaw(t, addr)
		value(nc.Write(stream))
		if n, _ := io.Copy(io.Discard, nc); n != 0 || s.Stats().Malformed != uint64(i+1) {
			t.Errorf("stream %x: got %d bytes, %+v", stream, n, s.Stats())
		}
		wantEcho(t, good, procEcho, 5)
	}
}

// pipe returns a connection without socket buffers, so that an unread reply stalls at once.
func pipe(t testing.TB, s *Server) net.Conn {
	ours, theirs := net.Pipe()
	t.Cleanup(func() { ours.Close() })
	s.addConn(theirs)
	return ours
}

func TestClientThatNeverReadsKeepsToItsShare(t *testing.T) {
	s := newServer(t, Config{MemoryBytes: 2 * shares * 2 * MaxRecord, StallTimeout: time.Hour})
	bad := pipe(t, s)
	go bad.Write(bytes.Repeat(callRecord(procZeros, words(1<<20)), 1000))
	want := Stats{Conns: 1, Calls: MaxConnCalls, BufferBytes: 2 * MaxRecord}
	testkit.Eventually(t, "the share is used", func() bool { return s.Stats() == want })
	wantEcho(t, value(newServer(t, Config{}).Dial(t.Context(), listen(t, s))), procEcho, 1<<20)
	want.Conns++
	testkit.Eventually(t, "only the share is used", func() bool { return s.Stats() == want })
	bad.Close()
	testkit.Eventually(t, "all is released", func() bool { return s.Stats() == Stats{Conns: 1} })
}

func TestStalledConnectionsAreClosed(t *testing.T) {
	testkit.Bubble(t, testStalledConnectionsAreClosed)
}

func testStalledConnectionsAreClosed(t *testing.T) {
	s := newServer(t, Config{StallTimeout: 120 * time.Millisecond})
	pipe(t, s) // An idle connection is not stalled.
	value(pipe(t, s).Write(callRecord(procZeros, words(1<<20))))
	value(pipe(t, s).Write(callRecord(procEcho, make([]byte, 1<<20))[:100]))
	testkit.Eventually(t, "both are closed", func() bool { return s.Stats() == Stats{Conns: 1, Stalled: 2} })
}

func TestStallEndsEarlyIfOthersWait(t *testing.T) { testkit.Bubble(t, testStallEndsEarlyIfOthersWait) }

func testStallEndsEarlyIfOthersWait(t *testing.T) {
	s := newServer(t, Config{MemoryBytes: 1, StallTimeout: 15 * time.Second})
	value(pipe(t, s).Write(callRecord(procEcho, make([]byte, 1<<20))[:100]))
	testkit.Eventually(t, "the memory is taken", func() bool { return s.Stats().BufferBytes == MaxRecord })
	start := s.ticks.Load()
	wantEcho(t, newServer(t, Config{}).addConn(pipe(t, s)), procEcho, 1<<20)
	if ticks := s.ticks.Load() - start; s.Stats().Stalled != 1 || ticks >= stallTicks {
		t.Errorf("after %d ticks: %+v", ticks, s.Stats())
	}
}

func TestConnectionLimitEvictsIdlest(t *testing.T) {
	s := newServer(t, Config{MaxConns: 2})
	active, idle := pipe(t, s), pipe(t, s)
	s.ticks.Add(1)
	value(active.Write(callRecord(procWho, nil)))
	readRecord(active)
	pipe(t, s)
	if _, err := idle.Read(make([]byte, 1)); err != io.EOF || s.Stats().Conns != 2 || s.Stats().Evicted != 1 {
		t.Errorf("read = %v, %+v", err, s.Stats())
	}
}

func TestShutdownAnswersCallsInFlight(t *testing.T) {
	s := newServer(t, Config{})
	started, proceed := make(chan bool), make(chan bool)
	s.Register(1, 1, HandlerFunc(func(ctx context.Context, _ *Call) error {
		started <- true
		<-proceed
		return ctx.Err()
	}))
	c := value(newServer(t, Config{}).Dial(t.Context(), listen(t, s)))
	result := make(chan error)
	go func() { _, err := c.Call(t.Context(), 1, 1, 0, Cred{}, nil); result <- err }()
	<-started
	go s.Shutdown(t.Context())
	testkit.Eventually(t, "Shutdown waits", func() bool { return s.slots.waiting.Load() == 1 })
	close(proceed)
	if err := <-result; err != nil {
		t.Error(err)
	}
	<-c.Done()
}

func TestDatagrams(t *testing.T) {
	socket := value(net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.2:0"))))
	newServer(t, Config{}).ServePacket(socket)
	nc := value(net.Dial("udp", socket.LocalAddr().String()))
	defer nc.Close()
	call := func(proc uint32, args []byte) ([]byte, error) {
		value(nc.Write(callRecord(proc, args)[markBytes:]))
		p := make([]byte, smallBytes)
		return decodeReply(p[8:value(nc.Read(p))])
	}
	value(nc.Write([]byte("junk")))
	if got, err := call(procTo, nil); err != nil || !bytes.Equal(got, opaque([]byte("127.0.0.2"))) {
		t.Errorf("destination = %q, %v", got, err)
	}
	if _, err := call(procZeros, words(200)); err != (StatusError{Status: SystemErr}) {
		t.Errorf("amplifying reply: %v", err)
	}
}

func TestCallsDoNotAllocate(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	nc := dialRaw(t, listen(t, newServer(t, Config{})))
	for _, size := range []int{8, 1 << 20} {
		cred := Cred{Flavor: AuthSys, Machine: "m", Groups: []uint32{1}}
		call := record(encodeCall(1, testProg, 2, procEcho, cred, opaque(make([]byte, size)))[markBytes:])
		reply := make([]byte, ReplyHeaderBytes+4+size)
		if n := testing.AllocsPerRun(100, func() {
			value(nc.Write(call))
			value(io.ReadFull(nc, reply))
		}); n != 0 {
			t.Errorf("%v allocations for %d bytes", n, size)
		}
	}
}

// FuzzStream checks that no input crashes a server or leaks its slots or memory.
func FuzzStream(f *testing.F) {
	f.Add(callRecord(procEcho, opaque([]byte("abc"))))
	f.Add(record(encodeCall(1, testProg, 4, procWho, Cred{Flavor: AuthSys, Groups: []uint32{1}}, nil)[markBytes:]))
	f.Add(words(4, 1, lastFragment|8, msgReply, 0))
	f.Fuzz(func(t *testing.T, stream []byte) {
		s := newServer(t, Config{})
		nc := pipe(t, s)
		go io.Copy(io.Discard, nc)
		nc.Write(stream)
		s.Close()
		if st := s.Stats(); st.Calls != 0 || st.BufferBytes != 0 || st.Conns != 0 {
			t.Errorf("leaked: %+v", st)
		}
		if results, err := decodeReply(stream); err != nil && results != nil {
			t.Errorf("decodeReply returned results and %v", err)
		}
	})
}
