package sim

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// sqliteSelect takes and releases the locks of an SQLite SELECT.
func sqliteSelect(ctx context.Context, f openFile) (err error) {
	const pending = 1 << 30
	for _, l := range []cfs.Lock{
		{Type: cfs.LockRead, Start: pending, End: pending}, {Type: cfs.LockRead, Start: pending + 2, End: pending + 511},
		{Start: pending, End: pending}, {End: cfs.MaxLockEnd},
	} {
		l.Kind = cfs.LockPosix
		err = errors.Join(err, f.SetLock(ctx, l, false))
	}
	return errors.Join(err, errorOf(f.ReadAt(ctx, make([]byte, 100), 0)))
}

func TestUncontendedLocksTakeNoLogEntries(t *testing.T) {
	const mounts, rounds = 8, 100
	for name, use := range map[string]func(context.Context, *mount, cfs.Ino, openFile) error{
		"SQLite": func(ctx context.Context, _ *mount, _ cfs.Ino, f openFile) error { return sqliteSelect(ctx, f) },
		"HDF5": func(ctx context.Context, m *mount, dir cfs.Ino, _ openFile) error {
			return m.withFile(ctx, dir, "data", os.O_RDONLY, func(f openFile) error {
				return f.SetLock(ctx, cfs.Lock{Kind: cfs.LockFlock, Type: cfs.LockRead, End: cfs.MaxLockEnd}, false)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, programsPlan(), func(r *run) {
				job := &trial{site: r.sites[0], ctx: within(settleTimeout)}
				on, dir := job.dataSet(mounts, 64<<10)
				entries := job.entriesOf(func() {
					job.each(mounts, mounts, func(i int) error {
						return on[i].withFile(job.ctx, dir, "data", os.O_RDWR, func(f openFile) (err error) {
							for range rounds {
								err = errors.Join(err, use(job.ctx, on[i], dir, f))
							}
							return err
						})
					})
					time.Sleep(time.Minute) // The leases are returned.
				})
				if entries >= 0.05*mounts*rounds {
					r.violated("%d uses took %.0f log entries", mounts*rounds, entries)
				}
				job.checkConsistency()
			})
		})
	}
}

var unlocked = cfs.Lock{Kind: wholeFile.Kind, End: wholeFile.End}

func (s *site) wantLock(f openFile, want syscall.Errno, limit time.Duration) {
	if err := f.SetLock(within(limit), wholeFile, false); (err == nil) != (want == 0) || err != nil && cfs.Errno(err) != want {
		s.violated("the lock request returned %v, want errno %d", err, want)
	}
}

func TestLeasedLocksStayExactThroughFailovers(t *testing.T) {
	simulate(t, programsPlan(), func(r *run) {
		s := r.sites[0]
		on, dir := s.dataSet(2, 100)
		mine, theirs := on[0].openData(dir, os.O_RDWR), on[1].openData(dir, os.O_RDWR)
		for _, inUse := range []bool{true, false} {
			time.Sleep(3 * time.Second)
			s.wantLock(mine, 0, callTimeout)
			r.must(mine.SetLock(within(callTimeout), unlocked, false))
			if inUse { // The cluster does not hear of this one.
				s.wantLock(mine, 0, callTimeout)
			}
			if s.replaceLeader(); inUse {
				s.wantLock(theirs, syscall.EAGAIN, callTimeout)
				r.must(mine.SetLock(within(callTimeout), unlocked, false))
			}
			r.must(theirs.SetLock(within(callTimeout), wholeFile, true))
			s.wantLock(mine, syscall.EAGAIN, callTimeout)
			r.must(theirs.SetLock(within(callTimeout), unlocked, false))
		}
	})
}

func TestSilentMountKeepsItsLockLeaseUntilItTimesOut(t *testing.T) {
	for name, inUse := range map[string]bool{"in use": true, "idle": false} {
		t.Run(name, func(t *testing.T) {
			withAwayJob(t, threeServers(), func(j *awayJob) {
				s, mine, theirs := j.site, j.open(j.mount, "first", os.O_RDWR), j.open(j.other, "first", os.O_RDWR)
				s.wantLock(mine, 0, callTimeout)
				s.must(mine.SetLock(within(callTimeout), unlocked, false))
				s.must(j.writeFile(within(callTimeout), j.dir, "before", 0, nil))
				if j.cut(); inUse {
					s.wantLock(mine, 0, 100*time.Millisecond)
				}
				start := time.Now()
				s.wantLock(theirs, syscall.EAGAIN, 3*time.Second)
				if away, other := j.client.InContactFor(), j.other.client.InContactFor(); away != 0 || other <= time.Since(start) {
					s.violated("after a cut of %v, the mount reports %v of contact, and the other %v", time.Since(start), away, other)
				}
				s.must(theirs.SetLock(within(15*time.Second), wholeFile, true))
				if waited := time.Since(start); waited < 9*time.Second {
					s.violated("another mount got the lock after %v", waited)
				}
				if err := mine.SetLock(within(time.Second), wholeFile, false); err == nil {
					s.violated("the mount has granted a lock under an expired lease")
				}
				if j.comeBack(!inUse); !inUse {
					s.wantLock(mine, syscall.EAGAIN, callTimeout)
				}
				if contact := j.client.InContactFor(); contact > time.Since(start)-9*time.Second {
					s.violated("the mount reports %v of contact, which includes the cut", contact)
				}
			})
		})
	}
}
