package stream

import (
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

func TestSupersededDataIsNotSent(t *testing.T) {
	for name, round := range map[string]func(a *testSite, n byte){
		"overwritten": func(a *testSite, n byte) { a.writeBlocks("f", 0, 2, n) },
		"truncated":   func(a *testSite, n byte) { a.sh("write f x"); a.writeBlocks("f", 0, 2, n) },
		"replaced":    func(a *testSite, n byte) { a.writeBlocks("tmp", 0, 2, n); a.barrier(); a.sh("mv tmp f") },
		"linked":      func(a *testSite, n byte) { a.writeBlocks("tmp", 0, 2, n); a.sh("ln tmp g; rm tmp; mv g f") },
		"among many files": func(a *testSite, n byte) {
			a.writeBlocks("tmp", 0, 2, n)
			for i := range maxCost / 6 {
				a.sh(fmt.Sprintf("write %d-%d x", n, i))
			}
			a.sh("mv tmp f")
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := newPair(t)
			a.writeBlocks("f", 0, 2, 0)
			drain(a, b)
			for n := range byte(5) {
				round(a, 1+n)
			}
			b.afterCommand = func() error {
				if f := b.content(b.ino("f")); name != "truncated" && (len(f) != 2*blockBytes || f[0] != f[blockBytes]) {
					t.Errorf("f has %d bytes, or parts of two versions", len(f))
				}
				return nil
			}
			if wantSameFiles(a, b); a.readFrom != 4*blockBytes || len(b.snapshots()) > 0 {
				t.Errorf("%d blocks were sent, want 4; the snapshots are %v", a.readFrom/blockBytes, b.snapshots())
			}
		})
	}
}

func TestInterruptedCopyKeepsItsData(t *testing.T) {
	const blocks = describedExtents + 4
	for _, grows := range []int{0, 1} {
		a, b := newTestSite(t, 0), newTestSite(t, 1)
		a.writeBlocks("f", 0, blocks, 1)
		last := a.extents("f")[blocks-1].Stripe
		pair(a, b, testPairing)
		var interrupted atomic.Bool
		a.afterServe = func(req *request, response []byte) ([]byte, error) {
			if req.verb == verbRead && req.extents[0].Stripe == last && !interrupted.Swap(true) {
				return nil, errKilled
			}
			return response, nil
		}
		b.stepUntil(interrupted.Load)
		a.writeBlocks("f", blocks, grows, 1)
		if wantSameFiles(a, b); int(a.readFrom/blockBytes) != blocks+1+grows || b.applier.spool.end != 0 {
			t.Errorf("%d blocks were sent, want %d; the spool has %d bytes", a.readFrom/blockBytes, blocks+1+grows, b.applier.spool.end)
		}
	}
}

// limitSpace makes puts fail beyond a number of blocks, and the site's state show no free space.
func (s *testSite) limitSpace(blocks int) {
	for _, d := range s.read(&cfs.Query{Kind: cfs.QueryMap}).Map.Devices {
		d.Capacity = 1
		s.lead(cfs.Op{Kind: cfs.OpSetDevice, Device: d})
	}
	s.beforePut = func() error {
		s.apply(s.service)
		s.reap()
		s.mu.Lock()
		defer s.mu.Unlock()
		used := maps.Clone(s.service.pending)
		for _, info := range s.read(&cfs.Query{Kind: cfs.QueryStripes, PG: s.group.ID}).Stripes {
			used[info.Stripe.Counter] = true
		}
		if len(used) >= blocks {
			return cfs.NoSpace
		}
		return nil
	}
}

func TestFullSiteGivesUpWhatThePeerHasDeleted(t *testing.T) {
	const blocks = describedExtents + 4
	for name, change := range map[string]func(a *testSite){
		"removed":   func(a *testSite) { a.writeBlocks("new", 0, blocks, 2); a.sh("rm old") },
		"replaced":  func(a *testSite) { a.writeBlocks("new", 0, blocks, 2); a.sh("mv new old") },
		"truncated": func(a *testSite) { a.writeBlocks("new", 0, blocks, 2); a.sh("write old x") },
		"rewritten": func(a *testSite) { a.writeBlocks("old", 0, blocks, 2); a.writeBlocks("old", 0, blocks, 3) },
	} {
		for _, resync := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", resync), func(t *testing.T) {
				a, b := newPair(t)
				a.writeBlocks("old", 0, blocks, 1)
				drain(a, b)
				b.limitSpace(blocks + 5)
				if change(a); resync {
					a.loseOutbox()
				}
				alarm := false
				b.afterCommand = func() error {
					alarm = alarm || b.replica().Condition() == repl.Incomplete
					return nil
				}
				if drain(a, b); alarm != (resync || name != "rewritten") { // A rewrite fits block by block.
					t.Errorf("alarm: %v", alarm)
				}
				if wantSameFiles(a, b); b.replica().Condition() != 0 || b.conflictKinds() != "" || b.storedBlocks() != blocks {
					t.Errorf("condition %d, conflicts %q, %d blocks", b.replica().Condition(), b.conflictKinds(), b.storedBlocks())
				}
			})
		}
	}
}

func TestFullSiteKeepsWhatItCannotReplace(t *testing.T) {
	for name, change := range map[string]func(a, b *testSite){
		"a file that grows": func(a, _ *testSite) { a.writeBlocks("f", 8, 8, 1) },
		"a user's snapshot": func(a, b *testSite) {
			b.lead(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: fallbackPrefix + "mine"})
			a.writeBlocks("f", 0, 8, 2)
		},
	} {
		a, b := newPair(t)
		a.writeBlocks("f", 0, 8, 1)
		drain(a, b)
		b.limitSpace(12)
		change(a, b)
		a.loseOutbox()
		want := b.files(cfs.RootIno)
		var err error
		for worked := true; worked && err == nil; {
			worked, err = b.step(1)
		}
		if !errors.Is(err, cfs.NoSpace) || !maps.Equal(b.files(cfs.RootIno), want) || b.replica().Condition() != 0 {
			t.Errorf("%s: error %v, condition %d, or the file has changed", name, err, b.replica().Condition())
		}
	}
}

func TestFullSiteRetriesAfterItsSpoolHasShrunk(t *testing.T) {
	a, b := newPair(t)
	a.writeBlocks("f", 0, 8, 1)
	drain(a, b)
	b.limitSpace(10)
	a.writeBlocks("f", 0, 8, 2)
	a.writeBlocks("f", 0, 8, 3)
	for !b.applier.relief.cramped() || len(b.applier.queue.entries) == 0 {
		if worked, err := b.step(1 << 20); !worked || err != nil {
			t.Fatalf("the site did not become full: %v", err)
		}
	}
	b.tick(retryEvery) // The retry trims the spool before the applier sees that a fetch has failed.
	b.afterCommand = func() error {
		if b.replica().Condition() != 0 {
			t.Fatal("the site gave up a file whose rewrite fits block by block")
		}
		return nil
	}
	wantSameFiles(a, b)
}
