package nvme

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// checkLedger compares the running totals, the queues and the free list with a scan of all
// segments. The crash tests call it between operations, and the rig at the end of every test.
func checkLedger(t testing.TB, l *Log) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	want := newLedger(len(l.space.segs), l.segBlocks, l.firstData)
	for i := range l.space.segs {
		want.update(i, &l.space.segs[i])
	}
	got := &l.ledger
	if got.totals != want.totals || !slices.Equal(got.shares, want.shares) {
		t.Errorf("the ledger has %+v, a scan finds %+v", got.totals, want.totals)
	}
	if !sameCandidates(&got.victims, &want.victims) || !sameCandidates(&got.idleVictims, &want.idleVictims) {
		t.Error("the ledger's victims differ from those of a scan")
	}
	if n := l.space.free.len(); n != want.states[segFree] {
		t.Errorf("the free list has %d segments, want %d", n, want.states[segFree])
	}
	u := l.Usage()
	if u.UsedBytes != min(want.used*cfs.BlockSize, u.CapacityBytes) || u.LiveBytes != l.stats.LiveBytes ||
		u.Failed != (l.broken != nil) || l.FeedPosition() != l.state.feedPosition {
		t.Errorf("the published usage is stale: %+v", u)
	}
}

func sameCandidates(a, b *victimQueue) bool {
	bySegment := func(x, y candidate) int { return int(x.seg - y.seg) }
	for i := range a.buckets {
		if !slices.Equal(slices.SortedFunc(slices.Values(a.buckets[i]), bySegment),
			slices.SortedFunc(slices.Values(b.buckets[i]), bySegment)) {
			return false
		}
	}
	return true
}

func TestVictimQueueFindsTheBestScore(t *testing.T) {
	const segments, lastSeq = 500, 1000
	rng := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct {
		dataBlocks uint32
		tolerance  float64
	}{{60, 1}, {16380, 0.78}} { // The lowest bucket spans 4/64 to 5/64 of a segment.
		q := newVictimQueue(segments, c.dataBlocks)
		all := make([]candidate, segments)
		for range 10_000 {
			seg := rng.IntN(segments)
			all[seg] = candidate{seg: int32(seg), sealedSeq: rng.Uint64N(lastSeq), gain: rng.Uint32N(c.dataBlocks / 4)}
			q.update(all[seg])
			want := 0.0
			for _, o := range all {
				want = max(want, q.score(o.gain, lastSeq-o.sealedSeq))
			}
			best, got := q.best(lastSeq)
			if got < c.tolerance*want || got > want {
				t.Fatalf("%d blocks: score %v, but the best is %v", c.dataBlocks, got, want)
			}
			if best != none && rng.IntN(4) == 0 {
				all[best].gain = 0
				q.update(all[best])
			}
		}
	}
}

func TestSegmentSet(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, limit := range []int{1, 64, 65, 4096, 4097, 457_763} {
		set, want := newSegmentSet(limit), []int(nil)
		for range 3000 {
			seg := rng.IntN(limit)
			if at, found := slices.BinarySearch(want, seg); rng.IntN(2) == 0 {
				if set.add(seg); !found {
					want = slices.Insert(want, at, seg)
				}
			} else if at < len(want) {
				set.remove(want[at])
				set.remove(want[at])
				want = slices.Delete(want, at, at+1)
			}
			from, next := rng.IntN(limit+1), none
			if at, _ := slices.BinarySearch(want, from); at < len(want) {
				next = want[at]
			}
			if got := set.next(from); got != next || set.size != len(want) {
				t.Fatalf("limit %d: next(%d) = %d of %d members, want %d of %d", limit, from, got, set.size, next, len(want))
			}
		}
	}
}
