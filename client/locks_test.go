package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/wire"
)

// posixLocks returns the locks on an inode from an offset on. They must not overlap.
func (cl *cluster) posixLocks(i cfs.Ino, from uint64) (all []cfs.Lock) {
	for {
		l := cl.query(&cfs.Query{Kind: cfs.QueryLock, Ino: i, Session: cl.peer.Session(), Lock: posix(1, cfs.LockWrite, from, cfs.MaxLockEnd)}).Lock
		if l.Type == cfs.LockNone {
			return all
		}
		all, from = append(all, l), l.End+1
	}
}

// failLockWaits makes the next n waits for a lock fail.
func (cl *cluster) failLockWaits(n int32, kind cfs.Kind) {
	var seen atomic.Int32
	cl.beforeCall.set(func(call *testcluster.Call) error {
		if call.Op == wire.OpWaitLock && seen.Add(1) <= n {
			return cfs.E("wait for lock", kind, nil)
		}
		return nil
	})
}

func posix(owner uint64, typ cfs.LockType, start, end uint64) cfs.Lock {
	return cfs.Lock{Kind: cfs.LockPosix, Type: typ, Owner: owner, Start: start, End: end, PID: uint32(owner)}
}

func flock(owner uint64, typ cfs.LockType) cfs.Lock {
	return cfs.Lock{Kind: cfs.LockFlock, Type: typ, Owner: owner}
}

func TestLocksOfTwoClients(t *testing.T) { inBubble(t, testLocksOfTwoClients) }

func testLocksOfTwoClients(t *testing.T) {
	cl := newCluster(t, oneDevice)
	one, two := cl.mount(t), cl.mount(t)
	a := mustCreate(t, one, "f")
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(one.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 9), false))
	if err := two.SetLock(ctx, a.Ino, posix(1, cfs.LockRead, 5, 5), false); !errors.Is(err, cfs.Locked) {
		t.Errorf("a lock in the way: %v", err)
	}
	found, err := two.GetLock(ctx, a.Ino, posix(1, cfs.LockRead, 5, 50))
	if err != nil || found.Type != cfs.LockWrite || found.Start != 0 || found.End != 9 || found.PID != 0 {
		t.Errorf("another client's lock: %+v, %v", found, err)
	}
	found, err = one.GetLock(ctx, a.Ino, posix(2, cfs.LockRead, 5, 50))
	if err != nil || found.PID != 1 {
		t.Errorf("a lock of the same client: %+v, %v", found, err)
	}
	if found, err = two.GetLock(ctx, a.Ino, posix(1, cfs.LockRead, 10, 50)); err != nil || found.Type != cfs.LockNone {
		t.Errorf("no lock: %+v, %v", found, err)
	}
	// A waits until the other unlocks; then it sees what was written under the lock.
	f, err := one.Open(ctx, a.Ino, unix.O_RDWR)
	must(err)
	g, err := two.Open(ctx, a.Ino, unix.O_RDONLY)
	must(err)
	if _, err := f.Write(ctx, []byte("under the lock"), 0); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- two.SetLock(ctx, a.Ino, posix(1, cfs.LockRead, 0, 99), true) }()
	testkit.Eventually(t, "a wait", func() bool { return cl.lockWaits.Load() > 0 })
	must(one.SetLock(ctx, a.Ino, posix(1, cfs.LockNone, 0, 9), false))
	must(<-done)
	p := make([]byte, 20)
	if n, err := g.Read(ctx, p, 0); err != nil || string(p[:n]) != "under the lock" {
		t.Errorf("what the last holder wrote: %q, %v", p[:n], err)
	}
	must(f.Close(ctx))
	must(g.Close(ctx))
	// An owner goes with all it has; one that has nothing costs nothing.
	must(two.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 200, 299), false))
	must(two.ReleaseOwner(ctx, a.Ino, cfs.LockPosix, 1))
	if left := cl.posixLocks(a.Ino, 0); len(left) != 0 {
		t.Errorf("left: %+v", left)
	}
	var locks atomic.Int32
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpLock {
			locks.Add(1)
		}
	})
	must(two.ReleaseOwner(ctx, a.Ino, cfs.LockPosix, 1))
	must(two.ReleaseOwner(ctx, a.Ino, cfs.LockFlock, 9))
	if n := locks.Load(); n != 0 {
		t.Errorf("owners without locks cost %d commands", n)
	}
	if client.HasLockOwners(two) {
		t.Error("owners without locks are remembered")
	}
}

// Two who would both upgrade a shared flock get there one after the other.
func TestFlockUpgrades(t *testing.T) { inBubble(t, testFlockUpgrades) }

func testFlockUpgrades(t *testing.T) {
	cl := newCluster(t, oneDevice)
	one, two := cl.mount(t), cl.mount(t)
	a := mustCreate(t, one, "f")
	ctx := t.Context()
	var tasks sync.WaitGroup
	for _, c := range []*client.Client{one, two} {
		if err := c.SetLock(ctx, a.Ino, flock(1, cfs.LockRead), false); err != nil {
			t.Fatal(err)
		}
	}
	if err := one.SetLock(ctx, a.Ino, flock(1, cfs.LockWrite), false); !errors.Is(err, cfs.Locked) {
		t.Errorf("upgrade without waiting: %v", err)
	}
	if n := cl.sessions()[one.Session()].Locks + cl.sessions()[two.Session()].Locks; n != 2 {
		t.Errorf("a refused upgrade left %d locks, want 2", n)
	}
	for _, c := range []*client.Client{one, two} {
		tasks.Go(func() {
			err := c.SetLock(ctx, a.Ino, flock(1, cfs.LockWrite), true)
			if err == nil {
				err = c.SetLock(ctx, a.Ino, flock(1, cfs.LockNone), false)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	tasks.Wait()
}

// A wait that is given up leaves nothing, wherever it was.
func TestLockCancelled(t *testing.T) { inBubble(t, testLockCancelled) }

func testLockCancelled(t *testing.T) {
	cl := newCluster(t, oneDevice)
	one, two := cl.mount(t), cl.mount(t)
	a := mustCreate(t, one, "f")
	if err := one.SetLock(t.Context(), a.Ino, posix(1, cfs.LockWrite, 0, 9), false); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- two.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 5, 5), true) }()
	testkit.Eventually(t, "a wait", func() bool { return cl.lockWaits.Load() > 0 })
	cancel()
	if err := <-done; !errors.Is(err, cfs.Canceled) {
		t.Errorf("a wait that was given up: %v", err)
	}
	testkit.Eventually(t, "no wait", func() bool { return cl.lockWaits.Load() == 0 })

	// The command itself is given up while it is carried out: all is as it was before.
	if err := two.SetLock(t.Context(), a.Ino, posix(1, cfs.LockRead, 52, 53), false); err != nil {
		t.Fatal(err)
	}
	held, goOn := make(chan struct{}), make(chan struct{})
	var once sync.Once
	cl.beforeCommand.set(func(cmd *cfs.Command) {
		if cmd.Ops[0].Kind == cfs.OpLock && cmd.Ops[0].Lock.Start == 50 {
			once.Do(func() { close(held); <-goOn })
		}
	})
	ctx, cancel = context.WithCancel(t.Context())
	go func() { done <- two.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 50, 59), true) }()
	<-held
	cancel()
	if err := <-done; !errors.Is(err, cfs.Canceled) {
		t.Errorf("a command that was given up: %v", err)
	}
	// The owner's next command comes after all that.
	next := make(chan error, 1)
	go func() { next <- two.SetLock(t.Context(), a.Ino, posix(1, cfs.LockRead, 55, 70), false) }()
	close(goOn)
	if err := <-next; err != nil {
		t.Error(err)
	}
	var left []string
	for _, l := range cl.posixLocks(a.Ino, 50) {
		left = append(left, fmt.Sprintf("%d: %d to %d", l.Type, l.Start, l.End))
	}
	if want := []string{fmt.Sprintf("%d: 52 to 53", cfs.LockRead), fmt.Sprintf("%d: 55 to 70", cfs.LockRead)}; !slices.Equal(left, want) {
		t.Errorf("locked: %v, want %v", left, want)
	}
}

func TestLockRefusalsEndTheWait(t *testing.T) { inBubble(t, testLockRefusalsEndTheWait) }

func testLockRefusalsEndTheWait(t *testing.T) {
	cl := newCluster(t, oneDevice)
	one, two := cl.mount(t), cl.mount(t)
	a := mustCreate(t, one, "f")
	ctx := t.Context()
	if err := one.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 9), false); err != nil {
		t.Fatal(err)
	}
	cl.failLockWaits(1, cfs.Deadlock)
	if err := two.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 9), true); !errors.Is(err, cfs.Deadlock) {
		t.Errorf("a deadlock: %v", err)
	}
	// A leader with no room for the wait does not end it.
	cl.failLockWaits(2, cfs.Overloaded)
	done := make(chan error, 1)
	go func() { done <- two.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 9), true) }()
	testkit.Eventually(t, "a wait", func() bool { return cl.lockWaits.Load() > 0 })
	if err := one.ReleaseOwner(ctx, a.Ino, cfs.LockPosix, 1); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Errorf("after Overloaded: %v", err)
	}
}

// More wait than the leader keeps waits of this client: all get the lock in the end, and
// commands go on meanwhile.
func TestManyLockWaits(t *testing.T) { inBubble(t, testManyLockWaits) }

func testManyLockWaits(t *testing.T) {
	cl := newCluster(t, oneDevice)
	one, two := cl.mount(t), cl.mount(t)
	a := mustCreate(t, one, "f")
	ctx := t.Context()
	if err := one.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 9), false); err != nil {
		t.Fatal(err)
	}
	const waiters = 3 * client.MaxLockWaits
	var tasks sync.WaitGroup
	for i := range waiters {
		tasks.Go(func() {
			owner := uint64(100 + i)
			if err := two.SetLock(ctx, a.Ino, posix(owner, cfs.LockRead, 0, 9), true); err != nil {
				t.Errorf("waiter %d: %v", i, err)
			}
			if err := two.ReleaseOwner(ctx, a.Ino, cfs.LockPosix, owner); err != nil {
				t.Errorf("waiter %d: %v", i, err)
			}
		})
	}
	testkit.Eventually(t, "all places taken", func() bool { return cl.lockWaits.Load() == client.MaxLockWaits })
	mustCreate(t, two, "meanwhile")
	if n := cl.lockWaits.Load(); n > client.MaxLockWaits {
		t.Errorf("%d waits at the leader, at most %d", n, client.MaxLockWaits)
	}
	testkit.Eventually(t, "each had a place", func() bool { // where a deadlock is found
		n := 0
		cl.lockWaiters.Range(func(any, any) bool { n++; return true })
		return n == waiters
	})
	if err := one.SetLock(ctx, a.Ino, posix(1, cfs.LockNone, 0, 9), false); err != nil {
		t.Fatal(err)
	}
	tasks.Wait()
}

// Locks go with the session: its owner is told at the next lock, and each handle at the
// next write; then both work again.
func TestLocksLostWithSession(t *testing.T) { inBubble(t, testLocksLostWithSession) }

func testLocksLostWithSession(t *testing.T) {
	cl := newCluster(t, oneDevice)
	one, two := cl.mount(t), cl.mount(t)
	a, other := mustCreate(t, one, "f"), mustCreate(t, one, "other")
	ctx := t.Context()
	f, err := one.Open(ctx, a.Ino, unix.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close(ctx)
	g, err := one.Open(ctx, other.Ino, unix.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close(ctx)
	if err := one.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 9), false); err != nil {
		t.Fatal(err)
	}
	if err := one.SetLock(ctx, other.Ino, posix(1, cfs.LockWrite, 0, 9), false); err != nil {
		t.Fatal(err)
	}
	if err := one.SetLock(ctx, other.Ino, posix(1, cfs.LockNone, 0, 9), false); err != nil {
		t.Fatal(err)
	}
	old := one.Session()
	cl.expire(old)
	if err := two.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 9), true); err != nil {
		t.Errorf("a lock of a session that is gone is in the way: %v", err)
	}
	// This finds out that the session has expired, unless a heartbeat was faster.
	wantKind(t, f.Allocate(ctx, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 1), cfs.NoSession)
	testkit.Eventually(t, "a new session", func() bool { return one.Session() != old })
	write(t, g, []byte("source"), 0)
	for range 3 {
		_, err = f.Write(ctx, []byte("x"), 0)
		wantKind(t, err, cfs.NoSession)
		wantKind(t, f.Allocate(ctx, 0, 0, 1), cfs.NoSession)
		_, err = g.CopyRange(ctx, f, 0, 0, 1, 0)
		wantKind(t, err, cfs.NoSession)
	}
	reopened := open(t, one, "f", unix.O_RDWR)
	write(t, reopened, []byte("x"), 0)
	must(t, reopened.Close(ctx))
	if err := one.WritesLost(a.Ino, time.Time{}); err != nil {
		t.Errorf("nothing that was written is lost, but: %v", err)
	}
	if _, err := g.Write(ctx, []byte("x"), 0); err != nil {
		t.Errorf("a file without locks: %v", err)
	}
	if err := one.SetLock(ctx, other.Ino, posix(1, cfs.LockWrite, 0, 9), false); err != nil {
		t.Errorf("an owner that had no lock any more: %v", err)
	}
	if err := one.SetLock(ctx, a.Ino, posix(1, cfs.LockNone, 0, 3), false); cfs.Errno(err) != unix.EIO {
		t.Errorf("the owner's next lock: %v, want EIO", err)
	}
	if err := one.SetLock(ctx, a.Ino, posix(1, cfs.LockWrite, 0, 3), false); !errors.Is(err, cfs.Locked) {
		t.Errorf("and the one after it: %v, want Locked", err)
	}
}

// mustCreate makes an empty file.
func mustCreate(t testing.TB, c *client.Client, name string) cfs.Attr {
	t.Helper()
	a, err := c.Create(t.Context(), cfs.Cred{}, cfs.RootIno, name, cfs.ModeRegular|0o644, 0, "", true)
	if err != nil {
		t.Fatal(err)
	}
	return a
}
