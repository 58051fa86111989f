package nlm

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfstest"
	"github.com/claudefs/claudefs/gateway/nfs/internal/observe"
	"github.com/claudefs/claudefs/gateway/nfs/internal/portmap"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/testkit"
	nc "github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/xdr"
	"github.com/claudefs/claudefs/vfs"
)

var env nfstest.Env

func TestMain(m *testing.M) { env.Main(m) }

func value[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func want(t *testing.T, err, wanted error) {
	t.Helper()
	if err != wanted {
		t.Fatalf("error = %v, want %v", err, wanted)
	}
}

var quiet = slog.New(slog.DiscardHandler)

// callback is a call from the server to the client machine.
type callback struct {
	prog, proc uint32
	args       []byte
	answer     chan status
}

// fixture is a lock server, a file, and a client machine that receives callbacks.
type fixture struct {
	*nc.Client
	t         testing.TB
	cfg       Config
	name      string
	secure    bool
	server    *Server
	cluster   *client.Client
	addr      string
	stop      func()
	ino       cfs.Ino
	handle    nc.Handle
	callbacks chan callback
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{t: t, name: fmt.Sprintf("%x", rand.Uint64()), callbacks: make(chan callback, 16)}
	l := value(env.Listen("tcp", "127.0.0.1:0"))
	port := l.Addr().(*net.TCPAddr).AddrPort().Port()
	machine := rpc.NewServer(rpc.Config{})
	t.Cleanup(machine.Close)
	table := portmap.Table{{Prog: Program, Vers: Version, Port: port}, {Prog: StatusProgram, Vers: StatusVersion, Port: port}}
	table.Register(machine)
	for _, s := range table {
		machine.Register(s.Prog, s.Vers, rpc.HandlerFunc(f.receive))
	}
	machine.Serve(l)

	f.cfg = Config{StateDir: t.TempDir(), PortmapPort: port, Logger: quiet}
	f.start()
	e := f.cfg.Exports.Table().All()[0]
	f.ino = value(e.FS.Mknod(t.Context(), cfs.Cred{}, cfs.RootIno, f.name, cfs.ModeRegular|0o644, 0)).Attr.Ino
	f.handle = e.AppendHandle(nil, f.ino)
	return f
}

func (f *fixture) receive(ctx context.Context, c *rpc.Call) error {
	cb := callback{c.Prog, c.Proc, bytes.Clone(c.Args.Rest()), make(chan status, 1)}
	select {
	case f.callbacks <- cb:
	default:
	}
	if c.Prog != Program || c.Proc != procGranted {
		return nil
	}
	select {
	case st := <-cb.answer:
		c.Reply.Opaque(c.Args.Opaque(maxObject))
		c.Reply.Uint32(uint32(st))
	case <-ctx.Done():
	}
	return nil
}

// start starts a server process with a new session.
func (f *fixture) start() {
	f.cluster = env.Connect(f.t, client.Config{Name: f.name, Logger: quiet})
	exports := value(export.Open(f.t.Context(), f.cluster, make([]byte, 16), []export.Config{{Path: "/", Squash: vfs.SquashNone, Secure: f.secure}}, quiet))
	f.cfg.Session, f.cfg.Holds = f.cluster.Session, f.cluster.HoldsLock
	transport := rpc.NewServer(rpc.Config{Dial: env.Dial})
	f.cfg.Exports, f.cfg.RPC, f.cfg.Observer = exports, transport, observe.New(nil, quiet)
	s := value(New(context.Background(), f.cfg))
	transport.Register(Program, Version, s)
	transport.Register(StatusProgram, StatusVersion, s.Status())
	l := value(env.Listen("tcp", "127.0.0.1:0"))
	transport.Serve(l)
	s.Start()
	f.server, f.addr = s, l.Addr().String()
	f.Client = nc.New(env.DialFrom(f.t, "127.0.0.1", f.addr))
	f.stop = sync.OnceFunc(func() {
		transport.Close()
		s.Close()
		exports.Close(context.Background())
	})
	f.t.Cleanup(f.stop)
}

func (f *fixture) lockOf(pid uint32, offset, length uint64) nc.Lock {
	return nc.Lock{Host: "box", File: f.handle, PID: pid, Offset: offset, Length: length, Exclusive: true, State: 1}
}

// holder returns the lock that keeps another process from writing a byte, or the zero value.
func (f *fixture) holder(offset uint64) nc.Lock {
	h, err := f.TestLock(f.t.Context(), f.lockOf(999, offset, 1))
	if err != nil && err != nc.LockDenied {
		panic(err)
	}
	return h
}

func (f *fixture) isEmpty() bool {
	f.server.mu.Lock()
	defer f.server.mu.Unlock()
	return len(f.server.waiters) == 0 && len(f.server.locks.peers()) == 0
}

func blocking(l nc.Lock) nc.Lock { l.Block = true; return l }
func shared(l nc.Lock) nc.Lock   { l.Exclusive = false; return l }
func reclaimed(l nc.Lock) nc.Lock {
	l.Reclaim = true
	return l
}

func TestLocksConflictAcrossTheCluster(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	want(t, f.Lock(ctx, f.lockOf(1, 10, 10)), nil)
	want(t, f.Lock(ctx, f.lockOf(1, 20, 0)), nil)
	want(t, f.Lock(ctx, shared(f.lockOf(2, 19, 1))), nc.LockDenied)
	if h := f.holder(15); h.PID != 1 || h.Offset != 10 || h.Length != 0 || !h.Exclusive {
		t.Errorf("holder = %+v", h)
	}
	mount := env.Connect(t, client.Config{})
	theirs := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockRead, Owner: 1, Start: 12, End: 13}
	if err := mount.SetLock(ctx, f.ino, theirs, false); cfs.KindOf(err) != cfs.Locked {
		t.Errorf("a mount's lock: %v", err)
	}
	want(t, f.Unlock(ctx, f.lockOf(1, 12, 2)), nil)
	want(t, mount.SetLock(ctx, f.ino, theirs, false), nil)
	want(t, f.Lock(ctx, f.lockOf(1, 13, 1)), nc.LockDenied)
	want(t, f.Unlock(ctx, f.lockOf(1, 0, 12)), nil)
	want(t, f.Unlock(ctx, f.lockOf(1, 14, math.MaxUint64)), nil)
	if !f.isEmpty() || f.holder(100).PID != 0 {
		t.Error("locks remain")
	}

	user := f.As(nc.Cred{UID: 5, GID: 5})
	want(t, user.Lock(ctx, f.lockOf(3, 0, 1)), nc.LockFailed)
	want(t, user.Lock(ctx, shared(f.lockOf(3, 0, 1))), nil)
	want(t, f.Lock(ctx, f.lockOf(1, 1<<63, 1)), nc.LockFBig)
	f.handle[15]++
	want(t, f.Lock(ctx, f.lockOf(1, 0, 1)), nc.LockStale)
}

func TestBlockedLockIsGranted(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	mount := env.Connect(t, client.Config{})
	theirs := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: 1, End: 99}
	want(t, mount.SetLock(ctx, f.ino, theirs, false), nil)
	byCallback, byPolling := blocking(f.lockOf(1, 0, 1)), blocking(f.lockOf(2, 50, 1))
	for _, l := range []nc.Lock{byCallback, byPolling, byCallback} {
		want(t, f.Lock(ctx, l), nc.LockBlocked)
	}

	f.server.mu.Lock()
	waiters := slices.Collect(maps.Values(f.server.waiters))
	f.server.mu.Unlock()

	theirs.Type, theirs.End = cfs.LockNone, 9
	want(t, mount.SetLock(ctx, f.ino, theirs, false), nil)
	cb := <-f.callbacks
	var w xdr.Writer
	w.Bool(true)
	if byCallback.Put(&w); cb.proc != procGranted || !bytes.HasSuffix(cb.args, w.B) {
		t.Errorf("callback = %+v", cb)
	}
	cb.answer <- granted

	// A client that has got the lock by polling refuses the callback, and keeps the lock.
	want(t, mount.ReleaseOwner(ctx, f.ino, cfs.LockPosix, 1), nil)
	cb = <-f.callbacks
	want(t, f.Lock(ctx, byPolling), nil)
	cb.answer <- denied
	for _, w := range waiters {
		<-w.settled
	}
	if f.holder(0).PID != 1 || f.holder(50).PID != 2 {
		t.Errorf("holders = %+v, %+v", f.holder(0), f.holder(50))
	}
}

func TestUnwantedLockIsGivenBack(t *testing.T) {
	for _, how := range []string{"cancel while blocked", "cancel when granted", "refuse"} {
		t.Run(how, func(t *testing.T) {
			f, ctx := newFixture(t), t.Context()
			other, upgrade := shared(f.lockOf(2, 0, 10)), blocking(f.lockOf(1, 0, 10))
			want(t, f.Lock(ctx, shared(f.lockOf(1, 2, 3))), nil)
			want(t, f.Lock(ctx, other), nil)
			want(t, f.Lock(ctx, upgrade), nc.LockBlocked)
			if how == "cancel while blocked" {
				want(t, f.CancelLock(ctx, upgrade), nil)
			}
			want(t, f.Unlock(ctx, other), nil)
			switch how {
			case "cancel when granted":
				<-f.callbacks
				want(t, f.CancelLock(ctx, upgrade), nil)
			case "refuse":
				(<-f.callbacks).answer <- denied
			}
			testkit.Eventually(t, "only the read lock is left", func() bool {
				h := f.holder(3)
				return h.PID == 1 && !h.Exclusive && h.Offset == 2 && h.Length == 3 && f.holder(0).PID == 0 && f.holder(9).PID == 0
			})
		})
	}
}

// The client has used and released a granted lock before its reply to the callback arrives.
func TestOldGrantDoesNotAnswerANewRequest(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	first, second := f.lockOf(1, 0, 1), blocking(f.lockOf(2, 0, 1))
	want(t, f.Lock(ctx, first), nil)
	want(t, f.Lock(ctx, second), nc.LockBlocked)
	want(t, f.Unlock(ctx, first), nil)
	<-f.callbacks
	want(t, f.Unlock(ctx, second), nil)
	want(t, f.Lock(ctx, first), nil)
	want(t, f.Lock(ctx, second), nc.LockBlocked)
}

func TestDeadlock(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	want(t, f.Lock(ctx, f.lockOf(1, 0, 1)), nil)
	want(t, f.Lock(ctx, f.lockOf(2, 1, 1)), nil)
	testkit.Eventually(t, "one process is notified", func() bool {
		return f.Lock(ctx, blocking(f.lockOf(1, 1, 1))) == nc.LockDeadlock || f.Lock(ctx, blocking(f.lockOf(2, 0, 1))) == nc.LockDeadlock
	})
}

func TestClientRestartReleasesItsLocks(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	neighbor, newer := f.lockOf(2, 1, 1), f.lockOf(3, 2, 1)
	neighbor.Host, newer.State = "boxer", 3
	for _, l := range []nc.Lock{f.lockOf(1, 0, 1), neighbor, newer} {
		want(t, f.Lock(ctx, l), nil)
	}
	want(t, f.Lock(ctx, blocking(f.lockOf(4, 1, 1))), nc.LockBlocked)

	d := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.2:0"))}
	elsewhere := nc.New(value(d.Dial("tcp", f.addr)))
	defer elsewhere.Close()
	want(t, elsewhere.NotifyReboot(ctx, "box", 3), nil)
	if f.holder(0).PID != 1 {
		t.Error("another address released the lock")
	}
	want(t, f.NotifyReboot(ctx, "Box.example", 3), nil)
	if got := [...]uint32{f.holder(0).PID, f.holder(1).PID, f.holder(2).PID}; got != [...]uint32{0, 2, 3} {
		t.Errorf("holders = %v", got)
	}
	for _, name := range []string{"box", "boxer"} {
		want(t, f.Call(ctx, nc.NLM(procFreeAll), func(w *xdr.Writer) { w.String(name); w.Uint32(0) }, nil), nil)
	}
	if !f.isEmpty() || f.holder(1).PID != 0 {
		t.Error("locks or waiters remain")
	}
}

// With a secure export, an ordinary user of the client's machine cannot release its locks.
func TestSecureExportIgnoresRestartFromUnprivilegedPort(t *testing.T) {
	f := newFixture(t)
	f.stop()
	f.cfg.StateDir, f.secure = t.TempDir(), true
	f.start()
	call := func(handler rpc.Handler, port uint16, proc uint32, args *xdr.Writer) {
		from := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)
		want(t, handler.ServeRPC(t.Context(), &rpc.Call{From: from, Proc: proc, Args: xdr.NewReader(args.B)}), nil)
	}
	var lock, restart xdr.Writer
	lock.String("cookie")
	lock.Bool(false) // block
	lock.Bool(true)  // exclusive
	f.lockOf(1, 0, 1).Put(&lock)
	lock.Bool(false) // reclaim
	lock.Uint32(1)   // state
	restart.String("box")
	restart.Uint32(3)
	var unlock xdr.Writer
	unlock.String("cookie")
	f.lockOf(1, 0, 1).Put(&unlock)
	call(f.server, 1023, procLock, &lock)
	if call(f.server, 1024, procUnlock, &unlock); f.isEmpty() {
		t.Error("an unprivileged port unlocked the file")
	}
	for proc, handler := range map[uint32]rpc.Handler{procFreeAll: f.server, procNotify: f.server.Status()} {
		call(f.server, 1023, procLock, &lock)
		if call(handler, 1024, proc, &restart); f.isEmpty() {
			t.Errorf("procedure %d: an unprivileged port released the lock", proc)
		}
		if call(handler, 1023, proc, &restart); !f.isEmpty() {
			t.Errorf("procedure %d: a privileged port did not release the lock", proc)
		}
	}
}

func (f *fixture) awaitNotification() (state uint32) {
	cb := <-f.callbacks
	r := xdr.NewReader(cb.args)
	if name := r.String(maxObject); cb.prog != StatusProgram || cb.proc != procNotify || name != "127.0.0.1" {
		f.t.Fatalf("callback = %+v", cb)
	}
	return r.Uint32()
}

func TestReclaimAfterRestart(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	l := f.lockOf(1, 0, 10)
	want(t, f.Lock(ctx, l), nil)
	before := f.server.monitor.current().state
	f.stop() // The session lives on, as after a kill.
	f.start()
	if state := f.awaitNotification(); state <= before || state%2 != 1 {
		t.Errorf("the state went from %d to %d", before, state)
	}
	want(t, f.Lock(ctx, f.lockOf(2, 0, 1)), nc.LockDenied)
	want(t, f.Lock(ctx, reclaimed(f.lockOf(2, 50, 1))), nc.LockDenied)
	want(t, f.Lock(ctx, reclaimed(l)), nil)
	want(t, f.Lock(ctx, reclaimed(l)), nil)
	want(t, f.Unlock(ctx, l), nil)
	want(t, f.Lock(ctx, f.lockOf(2, 0, 1)), nil)

	m := f.server.monitor
	want(t, m.sweep(ctx, f.server.locks.peers(), time.Now()), nil)
	if peers := value(newMonitorStore(&f.cfg).load()).peers; len(peers) != 1 {
		t.Errorf("recorded clients = %v", peers)
	}
	want(t, m.sweep(ctx, nil, time.Now()), nil)
	if peers := value(newMonitorStore(&f.cfg).load()).peers; len(peers) != 0 {
		t.Errorf("idle clients = %v", peers)
	}
}

func TestLostSessionIsAnnounced(t *testing.T) { env.Simulate(t, testLostSessionIsAnnounced) }

func testLostSessionIsAnnounced(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	l := f.lockOf(1, 0, 10)
	want(t, f.Lock(ctx, l), nil)
	a := env.Admin(t)
	value(a.ExpireSession(ctx, f.cluster.Session()))
	f.awaitNotification()
	want(t, f.Lock(ctx, reclaimed(l)), nc.LockDenied)
	want(t, f.Unlock(ctx, l), nil)
	want(t, f.Lock(ctx, l), nil)
}

func TestOnlyTheOwnerOfABrokenLockFailsToReclaim(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	broken, kept := f.lockOf(1, 0, 1), f.lockOf(2, 5, 1)
	want(t, f.Lock(ctx, broken), nil)
	want(t, f.Lock(ctx, kept), nil)
	owner := value(f.cluster.GetLock(ctx, f.ino, cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite})).Owner
	want(t, f.cluster.ReleaseOwner(ctx, f.ino, cfs.LockPosix, owner), nil)
	f.server.OwnerLost(f.ino, owner)
	f.awaitNotification()
	want(t, f.Lock(ctx, reclaimed(broken)), nc.LockDenied)
	want(t, f.Lock(ctx, reclaimed(kept)), nil)
}

func TestLockIsRepeatedIfTheSessionEndsMeanwhile(t *testing.T) {
	for _, again := range []error{nil, cfs.Locked} {
		current, calls := cfs.SessionID(1), 0
		session, err := inOneSession(func() cfs.SessionID { return current }, func() error {
			if calls++; calls > 1 {
				return again
			}
			current++
			return nil
		})
		if session != 2 || err != again || calls != 2 {
			t.Errorf("session %d and error %v after %d calls, want 2 and %v after 2", session, err, calls, again)
		}
	}
}

func lockArgs(l nc.Lock) []byte {
	var w xdr.Writer
	w.String("id")
	w.Bool(l.Block)
	w.Bool(l.Exclusive)
	l.Put(&w)
	w.Bool(l.Reclaim)
	w.Uint32(l.State)
	return w.B
}

func TestMessageIsAnsweredByCallback(t *testing.T) {
	f := newFixture(t)
	send := func(w *xdr.Writer) { w.Fixed(lockArgs(f.lockOf(1, 0, 1))) }
	want(t, f.Call(t.Context(), nc.NLM(procLock+asMessage), send, func(*xdr.Reader) error { return nil }), nil)
	if cb := <-f.callbacks; cb.proc != procLock+asResult || string(cb.args) != "\x00\x00\x00\x02id\x00\x00\x00\x00\x00\x00" || f.holder(0).PID != 1 {
		t.Errorf("callback = %+v", cb)
	}
}

func FuzzCall(f *testing.F) {
	fx := newFixture(f)
	for proc := range uint8(procFreeAll + 1) {
		f.Add(false, proc, lockArgs(fx.lockOf(1, 0, 1)))
	}
	f.Add(true, uint8(procNotify), []byte("\x00\x00\x00\x03box\x00\x00\x00\x00\x03"))
	f.Fuzz(func(t *testing.T, toMonitor bool, number uint8, args []byte) {
		proc := nc.NLM(uint32(number))
		if toMonitor {
			proc.Prog, proc.Vers = StatusProgram, StatusVersion
		}
		err := fx.Call(t.Context(), proc, func(w *xdr.Writer) { w.Fixed(args[:min(len(args), 1<<20)]) }, nil)
		if err != nil && err != nc.GarbageArgs && err != nc.ProcUnavail {
			t.Error(err)
		}
	})
}

func TestUnlockAfterLosingAccess(t *testing.T) {
	narrowed := export.Config{Path: "/", Clients: []netip.Prefix{netip.MustParsePrefix("127.0.0.2/32")}}
	for refusal, exports := range map[error][]export.Config{nc.LockStale: nil, nc.LockFailed: {narrowed}} {
		f, ctx := newFixture(t), t.Context()
		held, waiting := f.lockOf(1, 0, 1), blocking(f.lockOf(2, 0, 1))
		want(t, f.Lock(ctx, held), nil)
		want(t, f.Lock(ctx, waiting), nc.LockBlocked)
		want(t, f.cfg.Exports.Set(ctx, exports), nil)

		want(t, f.Lock(ctx, f.lockOf(1, 1, 1)), refusal)
		want(t, f.CancelLock(ctx, waiting), nil)
		want(t, f.Unlock(ctx, held), nil)
		want(t, f.Unlock(ctx, held), refusal)
		want(t, f.cluster.SetLock(ctx, f.ino, cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: 1}, false), nil)
	}
}
