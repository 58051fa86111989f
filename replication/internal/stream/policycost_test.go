package stream

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/policy"
)

// countingState is a site whose views add to its mergerReads.
type countingState struct{ *testSite }

func (s countingState) View(fn func(fsm.Reader) error) error {
	return fn(countingReader{s.store.View(), &s.mergerReads})
}

type countingReader struct {
	fsm.Reader
	rows *int
}

func (r countingReader) Get(key []byte) ([]byte, bool, error) {
	*r.rows++
	return r.Reader.Get(key)
}

func (r countingReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		*r.rows++
		return fn(k, v)
	})
}

// localRound executes the round that follows a log entry, and returns how many rows it has read.
func (s *testSite) localRound() int {
	before := s.mergerReads
	s.merger.Step(context.Background(), false)
	s.check(s.merger.Summary().Problem)
	return s.mergerReads - before
}

// withoutMerger calls fn while the site executes no rounds.
func (s *testSite) withoutMerger(fn func()) {
	m := s.merger
	s.merger = nil
	fn()
	s.merger = m
}

func TestWaitingGrantDoesNotReloadAllGrants(t *testing.T) {
	reads := func(others int) int {
		a, b := sharingPair(t)
		for i := range others {
			a.grant(fmt.Sprint("other", i), ro, a.ino("p"))
		}
		drain(a, b)
		a.sh("write q/f x")
		a.grant("g", rw, a.ino("q"))
		b.mergePolicies()
		b.localRound() // It sees the changes of the first round.
		b.sh("write p/unrelated x")
		rows := b.localRound()
		if b.access("g", b.ino("q")) != cfs.GrantNone || !b.merger.Summary().Waiting {
			t.Fatal("the grant does not wait for the stream")
		}
		b.withoutMerger(func() { b.catchUp() })
		if b.localRound(); b.access("g", b.ino("q")) != rw {
			t.Error("the grant still waits after the stream has arrived")
		}
		return rows
	}
	if few, many := reads(1), reads(100); many != few {
		t.Errorf("a round reads %d rows with 100 other grants, and %d with one", many, few)
	}
}

func TestWaitingGrantFollowsAVolumeConversion(t *testing.T) {
	a, b := sharingPair(t)
	a.sh("mkdir d")
	for i := range 520 { // more than one command converts
		a.sh(fmt.Sprint("mkdir d/", i))
	}
	drain(a, b)
	d := a.ino("d")
	a.sh("mkvolume d")
	a.reap()
	a.grant("g", rw, d)
	b.withoutMerger(func() { b.catchUp() })
	b.mergePolicies()
	if b.localRound(); b.access("g", d) != cfs.GrantNone || !b.merger.Summary().Waiting {
		t.Fatal("the grant does not wait for the conversion")
	}
	b.reap()
	if b.localRound(); b.access("g", d) != rw {
		t.Error("the grant still waits after the conversion")
	}
}

// separatePair returns two sites that keep separate policies, and have the volumes /p and /q. Only
// the first has quotas, for some users in /p. compare is the second site's status request.
func separatePair(t *testing.T, users uint32) (a, b *testSite, compare func() policy.Summary) {
	a, b = newPair(t)
	a.sh("mkdir p; mkvolume p; mkdir q; mkvolume q")
	drain(a, b)
	for uid := range users {
		a.lead(userQuotaOp(a.ino("p"), uid, 1))
	}
	b.startMerger()
	go b.merger.Run(t.Context())
	return a, b, func() policy.Summary {
		synctest.Wait()
		summary, err := b.merger.Sync(t.Context())
		b.check(err)
		synctest.Wait()
		return summary
	}
}

func TestComparisonReadsOnlyTheShownDifferences(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		reads := func(users uint32) int {
			_, b, compare := separatePair(t, users)
			compare()
			before := b.mergerReads
			got := compare()
			if got.Differing != int(users) || len(got.Differences) != 20 {
				t.Fatalf("%d users: got %+v", users, got)
			}
			for uid, line := range got.Differences {
				if !strings.HasPrefix(line, fmt.Sprintf("quota of user %d in /p:", uid)) {
					t.Errorf("line %d is %q", uid, line)
				}
			}
			return b.mergerReads - before
		}
		if few, many := reads(20), reads(500); many != few {
			t.Errorf("a comparison reads %d rows with 500 differences, and %d with 20", many, few)
		}
	})
}

func TestComparisonFollowsChanges(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		a, b, compare := separatePair(t, 3)
		want := func(after string, n int) {
			t.Helper()
			if got := compare(); got.Differing != n || len(got.Differences) != n {
				t.Errorf("after %s: got %+v, want %d differences", after, got, n)
			}
		}
		want("the listing", 3)
		b.lead(userQuotaOp(b.ino("p"), 0, 1))
		want("an equal quota here", 2)
		a.lead(userQuotaOp(a.ino("p"), 1, 0))
		want("a lifted quota there", 1)
		b.lead(userQuotaOp(b.ino("q"), 7, 1))
		want("a new quota here", 2)
		a.sh("rmvolume p")
		want("a removed volume there", 1)
		b.sh("rmvolume q")
		want("a removed volume here", 0)
	})
}
