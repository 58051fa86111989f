package sim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/sim/simhost"
)

// The users of a shared mount.
var (
	lockHolder   = cfs.Cred{UID: 1001, GID: 1001}
	firstReader  = cfs.Cred{UID: 1002, GID: 1002}
	secondReader = cfs.Cred{UID: 1003, GID: 1003}
	neighbour    = cfs.Cred{UID: 1004, GID: 1004}
)

// withSharedMount is withAwayJob with two directories in which all users can write.
func withSharedMount(t *testing.T, scenario func(j *awayJob, elsewhere cfs.Ino)) {
	withAwayJob(t, threeServers(), func(j *awayJob) {
		ctx, elsewhere := within(callTimeout), j.mkdir(cfs.RootIno, "elsewhere")
		for _, dir := range []cfs.Ino{j.dir, elsewhere} {
			j.site.must(j.SetAttr(ctx, root, dir, cfs.SetMode, cfs.Attr{Mode: 0o777}))
			// The mount learns the directory's ACLs, so that it needs no request during the cut.
			j.site.must(j.writeFileAs(ctx, neighbour, dir, "warm", 0, nil))
			j.site.must(errors.Join(j.Unlink(ctx, root, dir, "warm"), j.SyncDir(ctx, dir)))
		}
		scenario(j, elsewhere)
	})
}

func (j *awayJob) openAs(user cfs.Cred, name string, flags int) openFile {
	f, err := j.OpenAt(within(100*time.Millisecond), user, j.dir, name, flags)
	j.site.must(err)
	return f
}

// produce writes and closes a file that holds its own name.
func (j *awayJob) produce(user cfs.Cred, name string) {
	f := j.openAs(user, name, os.O_WRONLY|os.O_CREATE)
	j.write(f, name, 0)
	j.site.must(f.Close(within(100 * time.Millisecond)))
}

func (j *awayJob) lockAs(user cfs.Cred, name string) openFile {
	f := j.openAs(user, name, os.O_RDWR|os.O_CREATE)
	j.site.must(errors.Join(f.Sync(within(callTimeout)), f.SetLock(within(callTimeout), wholeFile, false)))
	return f
}

// takeLock has the other mount wait for a lock, and release it again.
func (j *awayJob) takeLock(name string) {
	f := j.open(j.other, name, os.O_RDWR)
	j.site.must(errors.Join(f.SetLock(within(callTimeout), wholeFile, true), f.Close(within(callTimeout))))
}

// wantMarker checks whether a user's new names fail, and then clears that user's losses.
func (j *awayJob) wantMarker(user cfs.Cred, dir cfs.Ino, stopped bool) {
	mkdir := func() error {
		return errorOf(j.Mkdir(within(callTimeout), user, dir, fmt.Sprint("done-", user.UID), 0o755))
	}
	for attempt := 0; stopped && attempt < 2; attempt++ {
		j.wantEIO(fmt.Sprint("the marker of user ", user.UID), mkdir())
	}
	if stopped {
		j.clearLosses(user)
	}
	j.site.must(mkdir())
}

func (j *awayJob) clearLosses(user cfs.Cred) {
	u := cfs.UserOf(user.UID)
	j.client.Losses().Clear(u, func(w loss.Writer) bool { return w.User == u })
}

func TestFenceCostsOnlyItsUser(t *testing.T) {
	replace := func(j *awayJob) {
		ctx := within(callTimeout)
		_ = j.other.Unlink(ctx, root, j.dir, "lock") // An uncommitted one does not exist.
		j.site.must(j.other.writeFile(ctx, j.dir, "lock", os.O_EXCL, nil))
	}
	take := func(j *awayJob) { j.takeLock("lock") }
	for name, c := range map[string]struct{ lockAndCut, compete func(*awayJob) }{
		"leased lock": {func(j *awayJob) { j.lockAs(lockHolder, "lock"); j.cut() }, take},
		"committed lock": {func(j *awayJob) {
			// Another client's question recalls the lease.
			j.site.must(errorOf(j.other.client.GetLock(within(callTimeout), j.lockAs(lockHolder, "lock").Ino(), wholeFile)))
			j.cut()
		}, take},
		"committed claim": {func(j *awayJob) {
			j.site.must(j.writeFileAs(within(callTimeout), lockHolder, j.dir, "lock", os.O_EXCL, nil))
			j.cut()
		}, replace},
		"queued claim": {func(j *awayJob) { j.cut(); j.openAs(lockHolder, "lock", os.O_WRONLY|os.O_CREATE|os.O_EXCL) }, replace},
	} {
		t.Run(name, func(t *testing.T) {
			withSharedMount(t, func(j *awayJob, elsewhere cfs.Ino) {
				s, table := j.site, j.lockAs(neighbour, "table")
				c.lockAndCut(j)
				j.produce(neighbour, "before")
				j.produce(lockHolder, "result")
				s.must(j.openAs(firstReader, "result", os.O_RDONLY).Close(within(time.Second)))
				j.produce(firstReader, "derived")
				s.must(j.openAs(secondReader, "derived", os.O_RDONLY).Close(within(time.Second)))
				j.produce(secondReader, "further")
				j.produce(root, "epilogue")
				j.produce(neighbour, "after")
				j.write(table, "row", 0)
				c.compete(j)
				j.comeBack(true)

				s.must(table.Sync(within(callTimeout)))
				j.want("first=data", "lock=", "table=row", "before=before", "after=after", "further=further")
				s.wantLock(j.open(j.other, "table", os.O_RDWR), syscall.EAGAIN, time.Second)
				for _, name := range []string{"result", "derived", "epilogue"} {
					j.wantRecovered(name, name)
				}
				j.wantMarker(neighbour, j.dir, false)
				j.wantMarker(lockHolder, elsewhere, true)
				j.wantMarker(firstReader, elsewhere, true)
			})
		})
	}
}

// The rival writes nothing, so only the fence can stop the late changes.
func TestLostLockStopsItsWritesAndWaitingCalls(t *testing.T) {
	withSharedMount(t, func(j *awayJob, elsewhere cfs.Ino) {
		s, ctx, f := j.site, within(callTimeout), j.lockAs(lockHolder, "db")
		s.must(errorOf(j.Mkdir(ctx, lockHolder, elsewhere, "new", 0o755)))
		s.must(j.SyncDir(ctx, elsewhere))
		j.cut()
		j.write(f, "late", 0)
		// A directory's rename is never buffered, so its command is in flight during the cut.
		s.workers.Go(func() {
			j.wantEIO("the waiting rename", j.Rename(ctx, lockHolder, elsewhere, "new", elsewhere, "current", 0))
		})
		j.takeLock("db")
		j.comeBack(true)
		s.workers.Wait()
		s.must(errorOf(j.other.Lookup(ctx, root, elsewhere, "new")))
		j.want("first=data", "db=")
		j.wantRecovered("db", "late")
		for range 2 {
			j.wantEIO("a write", errorOf(f.WriteAt(ctx, []byte("later"), 0)))
		}
		j.wantEIO("the next lock", f.SetLock(ctx, wholeFile, false))
		_ = f.Close(ctx) // It may report the loss.
		j.clearLosses(lockHolder)
		f = j.lockAs(lockHolder, "db")
		j.write(f, "new", 0)
		j.want("first=data", "db=new")
	})
}

func TestFencingRootEndsTheSession(t *testing.T) {
	withSharedMount(t, func(j *awayJob, _ cfs.Ino) {
		j.lockAs(root, "lock")
		j.cut()
		j.produce(neighbour, "result")
		j.takeLock("lock")
		j.comeBack(false)
		j.want("first=data", "lock=")
	})
}

func TestRefusedChangeCostsOnlyItsUserAndItsDependents(t *testing.T) {
	withSharedMount(t, func(j *awayJob, elsewhere cfs.Ino) {
		s, ctx := j.site, within(callTimeout)
		j.cut()
		j.produce(lockHolder, "new")
		s.must(j.Rename(ctx, lockHolder, j.dir, "new", j.dir, "entry", 0))
		j.produce(lockHolder, "later")
		s.must(j.Rename(ctx, firstReader, j.dir, "later", j.dir, "collected", 0))
		j.produce(firstReader, "receipt")
		j.produce(neighbour, "result")
		j.produce(root, "log")
		s.must(j.other.writeFile(ctx, j.dir, "entry", 0, []byte("rival")))
		j.comeBack(true)
		j.want("first=data", "new=new", "entry=rival", "result=result", "log=log")
		s.must(j.SyncDir(ctx, j.dir)) // as root
		j.wantMarker(neighbour, j.dir, false)
		j.wantMarker(lockHolder, elsewhere, true)
	})
}

func TestGatewayLosesOnlyTheContestedOwner(t *testing.T) {
	withAwayJob(t, threeServers(), func(j *awayJob) {
		s, ctx, ino := j.site, within(callTimeout), j.open(j.mount, "first", os.O_RDONLY).Ino()
		byteOf := func(owner uint64) cfs.Lock {
			return cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: owner, Start: owner, End: owner}
		}
		lost := make(chan uint64, 2)
		j.client.WatchLocks(func(_ cfs.Ino, owner uint64) { lost <- owner })
		s.must(errors.Join(j.client.SetLock(ctx, ino, byteOf(1), false), j.client.SetLock(ctx, ino, byteOf(2), false)))
		s.must(errorOf(j.other.client.GetLock(ctx, ino, byteOf(1)))) // A gateway has no lock leases.
		j.cut()
		j.closeFile("result", "data")
		s.must(j.other.client.SetLock(ctx, ino, byteOf(1), true))
		j.comeBack(true)
		if len(lost) != 1 || <-lost != 1 || j.client.HoldsLock(ino, cfs.LockPosix, 1) || !j.client.HoldsLock(ino, cfs.LockPosix, 2) {
			s.violated("the gateway has not lost exactly the lock of owner 1")
		}
		if err := j.other.client.SetLock(ctx, ino, byteOf(2), false); cfs.KindOf(err) != cfs.Locked {
			s.violated("a request for the lock of owner 2 returned %v", err)
		}
		j.want("first=data", "result=data")
	})
}

// writeBack passes a mapped page to a client, as the kernel does.
func writeBack(c *client.Client, f *client.File, opened time.Time, page string) error {
	ctx := context.WithValue(within(callTimeout), client.OriginKey{}, &client.Origin{Opened: opened, Deferred: true, Mapped: true})
	_, err := f.Write(ctx, []byte(page), 0)
	if err != nil {
		c.SaveRefused(f.State().Ino, []byte(page), 0, err)
	}
	return err
}

// The kernel drops a refused page and reads it again, so its next write-back lacks the first store.
func TestEveryStoreToAFencedMappingIsSaved(t *testing.T) {
	withSharedMount(t, func(j *awayJob, _ cfs.Ino) {
		s, ctx, opened := j.site, within(callTimeout), time.Now()
		s.must(j.writeFileAs(ctx, lockHolder, j.dir, "array", 0, []byte("....")))
		mapped, err := j.client.Open(ctx, j.openAs(lockHolder, "array", os.O_RDWR).Ino(), os.O_RDWR)
		s.must(err)
		j.lockAs(lockHolder, "lock")
		j.cut()
		j.takeLock("lock")
		j.comeBack(true)
		j.wantEIO("a write-back", writeBack(j.client, mapped, opened, "a..."))
		j.wantEIO("a write-back", writeBack(j.client, mapped, opened, "ab.."))
		s.must(errorOf(mapped.Read(ctx, make([]byte, 4), 0)))
		j.wantEIO("a write-back", writeBack(j.client, mapped, opened, "..c."))
		time.Sleep(time.Second) // Recovery files get their paths.
		j.wantRecovered("array.1", "ab..")
		j.wantRecovered("array", "..c.")
		j.want("first=data", "lock=", "array=....")
	})
}

func TestStatusNamesAFileThatTwoMountsMapWithoutLocks(t *testing.T) {
	withAwayJob(t, threeServers(), func(j *awayJob) {
		s, ctx, mounts := j.site, within(time.Hour), []*mount{j.mount, j.other}
		ino, files := j.open(j.other, "first", os.O_RDONLY).Ino(), map[*mount]*client.File{}
		for _, m := range mounts {
			f, err := m.client.Open(ctx, ino, os.O_RDWR)
			s.must(err)
			files[m] = f
		}
		store := func(m *mount, lastLocked uint64) {
			l := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, End: lastLocked}
			s.must(errors.Join(m.client.SetLock(ctx, ino, l, true), writeBack(m.client, files[m], time.Now(), "page"), m.client.ReleaseOwner(ctx, ino, l.Kind, l.Owner)))
		}
		wantWarning := func(want bool, when string) {
			time.Sleep(2 * time.Second)
			status, err := s.Admin.Status(ctx)
			s.must(err)
			text := fmt.Sprint(status.Health.Reasons)
			if got := strings.Contains(text, "/job/first") && strings.Contains(text, j.name) && strings.Contains(text, j.other.name); got != want {
				s.violated("the status %s: %s", when, text)
			}
		}
		store(j.mount, 3)
		store(j.other, 3)
		wantWarning(false, "under covering locks")
		store(j.mount, 0)
		wantWarning(false, "with one unsafe writer")
		store(j.other, 0)
		wantWarning(true, "with two")
	})
}

// The rival acts after the mount's return, while the replay waits for data.
func TestLockFileTakenDuringTheReplayFences(t *testing.T) {
	for _, retaken := range []bool{false, true} {
		withSharedMount(t, func(j *awayJob, elsewhere cfs.Ino) {
			s, ctx := j.site, within(callTimeout)
			s.must(j.writeFileAs(ctx, lockHolder, elsewhere, "lock", os.O_EXCL, nil))
			j.cut()
			f := j.openAs(lockHolder, "result", os.O_WRONLY|os.O_CREATE)
			j.write(f, string(content(1, 0, 1<<20)), 0)
			s.must(errors.Join(f.Close(ctx), j.other.Unlink(ctx, root, elsewhere, "lock"), j.other.SyncDir(ctx, elsewhere)))
			s.must(errorOf(j.other.list(ctx, j.dir)))
			leader, _ := s.leader()
			followers := slices.DeleteFunc(machines(s.Servers...), func(m *simhost.Machine) bool { return m == leader.Machine })
			healFollowers := s.world.Partition([]*simhost.Machine{j.machine}, followers)
			j.heal()
			s.await("the mount has returned", callTimeout, func() bool { return j.losses.absences.Load() > 0 })
			time.Sleep(time.Second)
			if retaken {
				s.must(j.other.writeFile(ctx, elsewhere, "lock", os.O_EXCL, nil))
			}
			j.heal = healFollowers
			j.comeBack(true)
			_ = j.client.SyncAll(ctx) // It may report the loss.
			if a, _ := j.other.Lookup(ctx, root, j.dir, "result"); (a.Size == 0) != retaken || j.losses.hasFenced(lockHolder.UID) != retaken {
				s.violated("retaken: %t; the result has %d bytes, and the fenced users are %q", retaken, a.Size, j.losses.fenced)
			}
			j.wantMarker(lockHolder, j.dir, retaken)
		})
	}
}
