package locks

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/testkit"
)

// recorder logs what a Table asks of its client, and grants every lock after a second.
type recorder struct {
	sess  *session.Session
	calls []string
}

func (r *recorder) table(t *testing.T, saved []Saved) *Table {
	return New(t.Context(), Config{
		Session: func() *session.Session { return r.sess },
		Go:      func(f func()) { go f() },
		Flush: func(context.Context, cfs.Ino) error {
			r.calls = append(r.calls, "flush")
			return nil
		},
		Submit: func(_ context.Context, _ *session.Session, ops ...cfs.Op) ([]cfs.Result, error) {
			l := ops[0].Lock
			r.calls = append(r.calls, fmt.Sprintf("%c%d-%d", "URW"[l.Type], l.Start, l.End))
			time.Sleep(time.Second)
			return nil, nil
		},
		Grantable: func(cfs.Ino) cfs.LockType { return cfs.LockNone },
	}, saved)
}

var readLock = []Saved{{Ino: 7, Kind: cfs.LockPosix, Session: 1, Ranges: []cfs.Lock{{Type: cfs.LockRead, End: 9}}}}

func TestCanceledRequestIsUndone(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &recorder{sess: &session.Session{ID: 1}}
		table := r.table(t, readLock)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := table.Set(ctx, 7, cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Start: 5, End: 20}, false); cfs.KindOf(err) != cfs.Timeout || !table.InUse() {
			t.Errorf("got %v, in use: %v", err, table.InUse())
		}
		time.Sleep(time.Minute)
		if table.InUse() || fmt.Sprint(r.calls) != "[flush W5-20 R5-9 U10-20]" || !reflect.DeepEqual(table.Save(), readLock) {
			t.Errorf("sent %v, and holds %+v", r.calls, table.Save())
		}
	})
}

// The reply may be the saved one of a request from before the break, or that of a later grant.
func TestRequestInFlightDuringABreakIsSettled(t *testing.T) {
	for name, c := range map[string]struct {
		saved []Saved
		want  cfs.Kind
		calls int
	}{
		"the first lock is requested again": {nil, cfs.KindOK, 4},
		"an earlier lock is reported lost":  {readLock, cfs.NoSession, 3},
	} {
		testkit.Bubble(t, func(t *testing.T) {
			r := &recorder{sess: &session.Session{ID: 1}}
			table := r.table(t, c.saved)
			time.AfterFunc(time.Millisecond, func() { table.Break(table.FindBroken(map[uint64]bool{cfs.OwnerClaimID(7, cfs.LockPosix, 0): true})) })
			err := table.Set(t.Context(), 7, cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Start: 20, End: 29}, false)
			time.Sleep(time.Minute)
			want := []string{"flush", "W20-29", fmt.Sprint("U0-", uint64(cfs.MaxLockEnd)), "W20-29"}[:c.calls]
			if cfs.KindOf(err) != c.want || !reflect.DeepEqual(r.calls, want) || table.Holds(7, cfs.LockPosix, 0) != (err == nil) || table.InUse() {
				t.Errorf("%s: got %v after %v, and holds %+v", name, err, r.calls, table.Save())
			}
		})
	}
}

func TestLostLocksAreReportedOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &recorder{sess: &session.Session{ID: 2}}
		table := r.table(t, readLock)
		for _, want := range []cfs.Kind{cfs.NoSession, cfs.KindOK} {
			if err := table.Set(t.Context(), 7, cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite}, false); cfs.KindOf(err) != want {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		err := table.Release(t.Context(), 7, cfs.LockPosix, 0)
		if synctest.Wait(); err != nil || len(table.owners) != 0 {
			t.Errorf("after the release: %v, %d owners", err, len(table.owners))
		}
	})
}

func TestRecorderNeverHasMoreThanTheCluster(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &recorder{sess: &session.Session{ID: 1}}
		table := r.table(t, readLock)
		table.RecordTo(func(_ cfs.Ino, _ cfs.LockKind, _ uint64, held []cfs.Lock) {
			text := "holds"
			for _, l := range held {
				text += fmt.Sprintf(":%c%d-%d", "URW"[l.Type], l.Start, l.End)
			}
			r.calls = append(r.calls, text)
		})
		for _, step := range []struct {
			lock cfs.Lock
			want string
		}{
			{cfs.Lock{Type: cfs.LockWrite, Start: 5, End: 20}, "[flush holds:R0-9 W5-20 holds:R0-4:W5-20]"},
			{cfs.Lock{Type: cfs.LockRead, Start: 15, End: 30}, "[flush holds:R0-4:W5-14:R15-20 R15-30 holds:R0-4:W5-14:R15-30]"},
			{cfs.Lock{End: 99}, "[flush holds U0-99 holds]"},
		} {
			r.calls, step.lock.Kind = nil, cfs.LockPosix
			if err := table.Set(t.Context(), 7, step.lock, false); err != nil || fmt.Sprint(r.calls) != step.want {
				t.Errorf("got %v, %v; want %s", r.calls, err, step.want)
			}
		}
	})
}

func TestBrokenPoolNamesEachMember(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &recorder{sess: &session.Session{ID: 1}}
		table := r.table(t, nil)
		table.EnablePools()
		lock := func(owner uint64) error {
			ctx := loss.Process{Of: loss.Writer{User: cfs.UserOf(uint32(owner))}}.Context(t.Context())
			return table.Set(ctx, 7, cfs.Lock{Kind: cfs.LockFlock, Type: cfs.LockRead, Owner: owner}, false)
		}
		if err := errors.Join(lock(1), lock(2), lock(3)); err != nil {
			t.Fatal(err)
		}
		broken := table.FindBroken(map[uint64]bool{cfs.OwnerClaimID(7, cfs.LockFlock, poolOwner): true})
		want := []Broken{{7, cfs.LockFlock, 2, cfs.UserOf(2)}, {7, cfs.LockFlock, 3, cfs.UserOf(3)}, {7, cfs.LockFlock, poolOwner, cfs.AnyUser}}
		if !reflect.DeepEqual(broken, want) {
			t.Errorf("got %+v", broken)
		}
		table.Break(broken)
		if newcomer, member := lock(4), lock(2); newcomer != nil || cfs.KindOf(member) != cfs.NoSession || table.Holds(7, cfs.LockFlock, 3) {
			t.Errorf("a new owner gets %v, and a member %v; the table has %+v", newcomer, member, table.Save())
		}
	})
}
