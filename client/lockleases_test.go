package client_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// lockers returns clients that have a file open, and may take lock leases.
func (cl *cluster) lockers(t *testing.T, n int) (cfs.Ino, []*client.Client) {
	i := cl.existing(t, "locked", cfs.ModeRegular|0o644)
	var all []*client.Client
	for range n {
		c := cl.mount(t, exclusiveLeases)
		open(t, c, "locked", unix.O_RDWR)
		all = append(all, c)
	}
	time.Sleep(time.Second) // Each has had a heartbeat.
	return i, all
}

func wantConflict(t *testing.T, c *client.Client, i cfs.Ino, asked, want cfs.Lock) {
	t.Helper()
	got, err := c.GetLock(t.Context(), i, asked)
	if got.Session = 0; err != nil || got != want {
		t.Errorf("the conflict with %+v is %+v, %v; want %+v", asked, got, err, want)
	}
}

func TestLockLeaseGivesTrueAnswers(t *testing.T) { inBubble(t, testLockLeaseGivesTrueAnswers) }

func testLockLeaseGivesTrueAnswers(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	i, on := cl.lockers(t, 2)
	mine, other := on[0], on[1]
	must(t, mine.SetLock(ctx, i, posix(1, cfs.LockWrite, 0, 99), false))
	_, commands := cl.countCommands()
	queries := cl.countQueries()
	must(t, mine.SetLock(ctx, i, posix(1, cfs.LockNone, 10, 89), false))
	must(t, mine.SetLock(ctx, i, posix(2, cfs.LockRead, 20, 29), false))
	wantKind(t, mine.SetLock(ctx, i, posix(2, cfs.LockRead, 95, 200), false), cfs.Locked)
	wantConflict(t, mine, i, posix(3, cfs.LockWrite, 15, 200), posix(2, cfs.LockRead, 20, 29))
	wantConflict(t, mine, i, posix(3, cfs.LockWrite, 30, 89), cfs.Lock{})
	if n := commands() + queries(cfs.QueryLock); n != 0 {
		t.Errorf("locks under the lease took %d requests", n)
	}

	wantConflict(t, other, i, posix(1, cfs.LockWrite, 30, 89), cfs.Lock{})
	remote := posix(2, cfs.LockRead, 20, 29)
	remote.PID = 0
	wantConflict(t, other, i, posix(1, cfs.LockWrite, 10, 89), remote)
	must(t, other.SetLock(ctx, i, posix(1, cfs.LockWrite, 30, 89), false))
	wantKind(t, other.SetLock(ctx, i, posix(1, cfs.LockRead, 90, 90), false), cfs.Locked)
	wantKind(t, mine.SetLock(ctx, i, posix(1, cfs.LockRead, 50, 50), false), cfs.Locked)
}

func TestReadersWithLockLeasesUpgradeAtOnce(t *testing.T) {
	inBubble(t, testReadersWithLockLeasesUpgradeAtOnce)
}

func testReadersWithLockLeasesUpgradeAtOnce(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), withTimeout(t, time.Second+500*time.Millisecond)
	i, on := cl.lockers(t, 4)
	for _, c := range on {
		must(t, c.SetLock(ctx, i, posix(1, cfs.LockRead, 100, 100), false))
	}
	results := make(chan error)
	for _, c := range on {
		go func() { results <- c.SetLock(ctx, i, posix(1, cfs.LockWrite, 0, 0), false) }()
	}
	outcomes := map[cfs.Kind]int{}
	for range on {
		outcomes[cfs.KindOf(<-results)]++
	}
	if outcomes[cfs.KindOK] != 1 || outcomes[cfs.Locked] != len(on)-1 {
		t.Errorf("the outcomes are %v, want one lock", outcomes)
	}
}

func TestDeadlockUnderLockLeases(t *testing.T) { inBubble(t, testDeadlockUnderLockLeases) }

func testDeadlockUnderLockLeases(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), withTimeout(t, time.Minute)
	i, on := cl.lockers(t, 1)
	c, waited := on[0], make(chan error)
	must(t, c.SetLock(ctx, i, posix(1, cfs.LockWrite, 1, 1), false))
	must(t, c.SetLock(ctx, i, posix(2, cfs.LockWrite, 2, 2), false))
	go func() { waited <- c.SetLock(ctx, i, posix(1, cfs.LockWrite, 2, 2), true) }()
	time.Sleep(100 * time.Millisecond)
	wantKind(t, c.SetLock(ctx, i, posix(2, cfs.LockWrite, 1, 1), true), cfs.Deadlock)
	start := time.Now()
	must(t, c.ReleaseOwner(ctx, i, cfs.LockPosix, 2))
	if must(t, <-waited); time.Since(start) > 100*time.Millisecond {
		t.Errorf("the waiter got its lock after %v", time.Since(start))
	}
}

func TestMoreLocksThanALeaseHolds(t *testing.T) { inBubble(t, testMoreLocksThanALeaseHolds) }

func testMoreLocksThanALeaseHolds(t *testing.T) {
	const locks = 3 * cfs.MaxLeasedLocks
	cl := newCluster(t, oneDevice)
	i, on := cl.lockers(t, 1)
	for k := range uint64(locks) {
		must(t, on[0].SetLock(t.Context(), i, posix(1, cfs.LockWrite, 2*k, 2*k), false))
	}
	if got := len(cl.posixLocks(i, 0)); got != locks {
		t.Errorf("the cluster has %d locks, want %d", got, locks)
	}
}

func TestIdleLockLeaseIsReturned(t *testing.T) { inBubble(t, testIdleLockLeaseIsReturned) }

func testIdleLockLeaseIsReturned(t *testing.T) {
	cl := newCluster(t, oneDevice)
	i, on := cl.lockers(t, 1)
	must(t, on[0].SetLock(t.Context(), i, flock(1, cfs.LockRead), false))
	must(t, on[0].ReleaseOwner(t.Context(), i, cfs.LockFlock, 1))
	for _, want := range []uint64{1, 0} {
		if got := cl.sessions()[on[0].Session()].Locks; got != want {
			t.Errorf("the session has %d locks and leases, want %d", got, want)
		}
		time.Sleep(65 * time.Second)
	}
}

// The successor of a process that has died finds only the lease.
func TestReclaimOfALeasedLock(t *testing.T) { inBubble(t, testReclaimOfALeasedLock) }

func testReclaimOfALeasedLock(t *testing.T) {
	cl, ctx := newCluster(t, oneDevice), t.Context()
	i, on := cl.lockers(t, 2)
	must(t, on[0].SetLock(ctx, i, posix(1, cfs.LockRead, 0, 9), false))
	stranger := cl.mount(t, func(cfg *client.Config) { cfg.Name = "another" })
	wantKind(t, stranger.ReclaimLock(ctx, i, posix(1, cfs.LockRead, 0, 9)), cfs.NoLease)
	wantKind(t, on[1].ReclaimLock(ctx, i, posix(1, cfs.LockWrite, 0, 9)), cfs.NoLease)
	must(t, on[1].ReclaimLock(ctx, i, posix(1, cfs.LockRead, 0, 9)))
	cl.expire(on[0].Session())
	wantKind(t, stranger.SetLock(ctx, i, posix(1, cfs.LockWrite, 5, 5), false), cfs.Locked)
	must(t, stranger.SetLock(ctx, i, posix(1, cfs.LockWrite, 10, 10), false))
}

func TestRefusedLockLeaseIsNotRequestedAgain(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		i, on := cl.lockers(t, 2)
		must(t, on[0].SetLock(ctx, i, posix(1, cfs.LockWrite, 0, 0), false))
		must(t, on[1].SetLock(ctx, i, posix(1, cfs.LockWrite, 1, 1), false))
		time.Sleep(3 * time.Second)
		var requests atomic.Int32
		cl.beforeCommand.set(func(c *cfs.Command) {
			if c.Ops[0].Kind == cfs.OpLock && c.Ops[0].Flags&cfs.LockKeep != 0 {
				requests.Add(1)
			}
		})
		for owner := uint64(2); owner < 20; owner++ {
			must(t, on[1].SetLock(ctx, i, posix(owner, cfs.LockWrite, owner, owner), false))
		}
		if n := requests.Load(); n != 1 {
			t.Errorf("%d requests asked for a lease, want 1", n)
		}
	})
}

func TestLockLeasesAreReturnedTogether(t *testing.T) {
	for _, deleted := range []int{0, 1} {
		runInBubble(t, fmt.Sprint(deleted, " deleted"), func(t *testing.T) {
			cl, ctx := newCluster(t, oneDevice), t.Context()
			_, on := cl.lockers(t, 1)
			var files []cfs.Ino
			for k := range 20 {
				files = append(files, cl.existing(t, fmt.Sprint(k), cfs.ModeRegular|0o644))
				f := open(t, on[0], fmt.Sprint(k), unix.O_RDWR)
				must(t, on[0].SetLock(ctx, files[k], posix(1, cfs.LockWrite, 0, 0), false))
				must(t, f.Close(ctx))
			}
			for k := range deleted {
				cl.apply(cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: fmt.Sprint(k)})
				cl.awaitDeleted(files[k])
			}
			_, commands := cl.countCommands()
			if must(t, client.ReturnLockLeases(ctx, on[0])); deleted == 0 && commands() != 1 {
				t.Errorf("the return took %d commands, want 1", commands())
			}
			for _, i := range files[deleted:] {
				if n := len(cl.posixLocks(i, 0)); n != 1 {
					t.Errorf("file %d has %d locks, want 1", i, n)
				}
			}
		})
	}
}
