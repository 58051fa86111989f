package client_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// poolers is lockers for clients that pool their shared locks, as mounts do.
func (cl *cluster) poolers(t *testing.T, n int) (cfs.Ino, []*client.Client) {
	i, all := cl.lockers(t, n)
	for _, c := range all {
		c.PoolSharedLocks()
	}
	return i, all
}

func wholeFile(owner uint64, typ cfs.LockType) cfs.Lock { return posix(owner, typ, 0, cfs.MaxLockEnd) }

var wholeFileLocks = map[string]func(uint64, cfs.LockType) cfs.Lock{"flock": flock, "fcntl": wholeFile}

func TestReadersShareOneLockInTheCluster(t *testing.T) {
	const readers, writer = 2500, 1 << 20
	for name, lock := range wholeFileLocks {
		inBubble(t, func(t *testing.T) {
			cl, ctx := newCluster(t, oneDevice), t.Context()
			i, on := cl.poolers(t, 3)
			_, commands := cl.countCommands()
			for owner := range uint64(readers) {
				must(t, on[0].SetLock(ctx, i, lock(owner, cfs.LockRead), false))
				must(t, on[1].SetLock(ctx, i, lock(owner, cfs.LockRead), false))
				if owner%500 == 0 { // That recalls the leases.
					wantKind(t, on[2].SetLock(ctx, i, lock(writer, cfs.LockWrite), false), cfs.Locked)
				}
			}
			if rows := cl.sessions()[on[0].Session()].Locks; rows > 2 {
				t.Errorf("%s: the cluster has %d locks of one mount", name, rows)
			}
			for owner := range uint64(readers) {
				must(t, on[0].ReleaseOwner(ctx, i, lock(0, 0).Kind, owner))
				if owner == readers-1 {
					wantKind(t, on[2].SetLock(ctx, i, lock(writer, cfs.LockWrite), false), cfs.Locked)
				}
				must(t, on[1].ReleaseOwner(ctx, i, lock(0, 0).Kind, owner))
			}
			must(t, on[2].SetLock(ctx, i, lock(writer, cfs.LockWrite), false))
			if n := commands(); n > 50 {
				t.Errorf("%s: %d readers took %d commands", name, 2*readers, n)
			}
		})
	}
}

// The model is a table of the two halves of the file that each owner holds.
func TestPooledLocksMatchAModel(t *testing.T) {
	const owners, middle = 4, 100
	halves := [...]struct{ first, last int }{{0, 1}, {0, 1}, {0, 1}, {0, 0}, {1, 1}}
	for seed := range uint64(4) {
		inBubble(t, func(t *testing.T) {
			cl, ctx, rng := newCluster(t, oneDevice), t.Context(), rand.New(rand.NewPCG(seed, 0))
			i, on := cl.poolers(t, 2)
			var held [2 * owners][2]cfs.LockType
			for step := range 300 {
				who, part := rng.IntN(len(held)), halves[rng.IntN(len(halves))]
				typ := [...]cfs.LockType{cfs.LockNone, cfs.LockNone, cfs.LockRead, cfs.LockRead, cfs.LockWrite}[rng.IntN(5)]
				l := posix(uint64(who+1), typ, uint64(part.first*middle), [...]uint64{middle - 1, cfs.MaxLockEnd}[part.last])
				blocked := false
				for other, has := range held {
					for half := part.first; half <= part.last && other != who; half++ {
						blocked = blocked || min(typ, has[half]) != cfs.LockNone && max(typ, has[half]) == cfs.LockWrite
					}
				}
				c := on[who/owners]
				if typ != cfs.LockNone && rng.IntN(4) == 0 {
					found, err := c.GetLock(ctx, i, l)
					hasPID := found.Session != c.Session() || held[max(found.PID, 1)-1] != [2]cfs.LockType{}
					if err != nil || (found.Type != cfs.LockNone) != blocked || !hasPID {
						t.Fatalf("seed %d, step %d: %+v meets %+v, %v in %v", seed, step, l, found, err, held)
					}
					continue
				}
				if err := c.SetLock(ctx, i, l, false); (cfs.KindOf(err) == cfs.Locked) != blocked || err != nil && !blocked {
					t.Fatalf("seed %d, step %d: %+v returns %v in %v", seed, step, l, err, held)
				}
				for half := part.first; half <= part.last && !blocked; half++ {
					held[who][half] = typ
				}
				// Leases come back after a second.
				time.Sleep(time.Duration(rng.IntN(2)) * 300 * time.Millisecond)
			}
		})
	}
}

func TestConcurrentReadersLeaveNoLock(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		i, on := cl.poolers(t, 2)
		var inside sync.RWMutex // fails if the locks do not exclude
		var wg sync.WaitGroup
		for owner := range uint64(12) {
			c, typ, try, undo := on[0], cfs.LockRead, inside.TryRLock, inside.RUnlock
			if owner < 2 {
				c, typ, try, undo = on[owner], cfs.LockWrite, inside.TryLock, inside.Unlock
			}
			wg.Go(func() {
				for round := range 10 {
					if err := c.SetLock(ctx, i, flock(owner, typ), true); err != nil || !try() {
						t.Errorf("owner %d is not alone, or gets %v", owner, err)
						return
					}
					time.Sleep(time.Duration(owner) * time.Millisecond)
					undo()
					must(t, c.ReleaseOwner(ctx, i, cfs.LockFlock, owner))
					time.Sleep(time.Duration(round) * 5 * time.Millisecond)
				}
			})
		}
		wg.Wait()
		must(t, on[1].SetLock(ctx, i, flock(99, cfs.LockWrite), false))
	})
}

func TestDeadlockThroughAPool(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), withTimeout(t, time.Minute)
		shared, on := cl.poolers(t, 2)
		other, waited := inoOf(create(t, on[1], "other")), make(chan error)
		must(t, on[0].SetLock(ctx, shared, wholeFile(1, cfs.LockRead), false))
		must(t, on[0].SetLock(ctx, shared, wholeFile(2, cfs.LockRead), false))
		must(t, on[0].ReleaseOwner(ctx, shared, cfs.LockPosix, 1))
		must(t, on[1].SetLock(ctx, other, wholeFile(3, cfs.LockWrite), false))
		go func() { waited <- on[0].SetLock(ctx, other, wholeFile(2, cfs.LockWrite), true) }()
		time.Sleep(100 * time.Millisecond)
		wantKind(t, on[1].SetLock(ctx, shared, wholeFile(3, cfs.LockWrite), true), cfs.Deadlock)
		must(t, on[1].ReleaseOwner(ctx, other, cfs.LockPosix, 3))
		must(t, <-waited)
	})
}

func TestEachMemberOfAPoolLearnsOfItsLoss(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		i, on := cl.poolers(t, 2)
		for owner := range uint64(3) {
			must(t, on[0].SetLock(ctx, i, flock(owner, cfs.LockRead), false))
		}
		old := on[0].Session()
		cl.expire(old)
		for on[0].Session() == old {
			time.Sleep(time.Second)
		}
		must(t, on[0].SetLock(ctx, i, flock(7, cfs.LockRead), false))
		for owner := range uint64(3) {
			wantKind(t, on[0].SetLock(ctx, i, flock(owner, cfs.LockRead), false), cfs.NoSession)
		}
		wantKind(t, on[1].SetLock(ctx, i, flock(9, cfs.LockWrite), false), cfs.Locked)
		must(t, on[0].ReleaseOwner(ctx, i, cfs.LockFlock, 7))
		must(t, on[1].SetLock(ctx, i, flock(9, cfs.LockWrite), false))
		wantKind(t, open(t, on[0], "locked", unix.O_RDONLY).Sync(ctx), cfs.NoSession)
	})
}

// The cluster may have ended the session of a client that is out of contact, and with it the pool.
func TestNoReaderJoinsAPoolOutOfContact(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		i, others := cl.poolers(t, 1)
		c, clock := cl.mountWithClock(t)
		c.PoolSharedLocks()
		for owner := range uint64(3) {
			must(t, c.SetLock(ctx, i, flock(owner, cfs.LockRead), false))
		}
		wantKind(t, others[0].SetLock(ctx, i, flock(9, cfs.LockWrite), false), cfs.Locked)
		clock.Add(int64(time.Hour)) // The machine was suspended.
		cl.expire(c.Session())
		must(t, others[0].SetLock(ctx, i, flock(9, cfs.LockWrite), false))
		if err := c.SetLock(ctx, i, flock(7, cfs.LockRead), false); err == nil {
			t.Error("a reader shares a lock that a writer holds")
		}
	})
}

func TestPoolOutlivesItsProcess(t *testing.T) {
	const readers = 100
	for name, succeed := range map[string]func(*testing.T, *cluster, cfs.Ino, *client.Client) *client.Client{
		"takeover": func(t *testing.T, cl *cluster, _ cfs.Ino, old *client.Client) *client.Client {
			next := cl.resume(t, suspend(t, old))
			next.FinishResume()
			return next
		},
		"recovery": func(t *testing.T, cl *cluster, i cfs.Ino, old *client.Client) *client.Client {
			next := cl.mount(t)
			next.PoolSharedLocks()
			for owner := range uint64(readers) {
				must(t, next.ReclaimLock(t.Context(), i, flock(owner, cfs.LockRead)))
			}
			cl.expire(old.Session())
			return next
		},
	} {
		inBubble(t, func(t *testing.T) {
			cl, ctx := newCluster(t, oneDevice), t.Context()
			i, on := cl.poolers(t, 2)
			for owner := range uint64(readers) {
				must(t, on[0].SetLock(ctx, i, flock(owner, cfs.LockRead), false))
			}
			wantKind(t, on[1].SetLock(ctx, i, flock(1, cfs.LockWrite), false), cfs.Locked)
			next := succeed(t, cl, i, on[0])
			if rows := cl.sessions()[next.Session()].Locks; rows > 2 {
				t.Errorf("%s: the successor has %d locks", name, rows)
			}
			for owner := range uint64(readers) {
				wantKind(t, on[1].SetLock(ctx, i, flock(1, cfs.LockWrite), false), cfs.Locked)
				must(t, next.ReleaseOwner(ctx, i, cfs.LockFlock, owner))
			}
			must(t, on[1].SetLock(ctx, i, flock(1, cfs.LockWrite), false))
		})
	}
}
