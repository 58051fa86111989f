package scanbudget

import (
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

const pageCost = time.Millisecond

// simulate runs scanners that obey their pauses for ten minutes, and returns the pages of each
// kind.
func simulate(b *Budget, scanners map[cfs.ScanKind]int) (pages map[cfs.ScanKind]int, end time.Time) {
	type runner struct {
		scanner
		due time.Time
	}
	start := time.Unix(1e9, 0)
	var all []runner
	for kind, n := range scanners {
		for node := range n {
			all = append(all, runner{scanner{cfs.NodeID(node + 1), kind}, start})
		}
	}
	pages, end = map[cfs.ScanKind]int{}, start.Add(10*time.Minute)
	for all[0].due.Before(end) {
		r := all[0]
		now := r.due.Add(pageCost)
		r.due = now.Add(b.Charge(r.node, cfs.Scan{Kind: r.kind, Done: 1, Total: 4}, pageCost, now))
		at, _ := slices.BinarySearchFunc(all[1:], r.due, func(o runner, due time.Time) int { return o.due.Compare(due) })
		copy(all, all[1:at+1])
		all[at], pages[r.kind] = r, pages[r.kind]+1
	}
	return pages, end
}

func TestScansShareATenth(t *testing.T) {
	testkit.Bulk(t)
	const tenth = int(time.Minute / pageCost)
	for _, scanners := range []map[cfs.ScanKind]int{
		{cfs.ScanReclaim: 1},
		{cfs.ScanReclaim: 100},
		{cfs.ScanReclaim: 100, cfs.ScanMissing: 100, cfs.ScanUrgent: 1, cfs.ScanRestripe: 1},
	} {
		pages, _ := simulate(&Budget{}, scanners)
		for kind, n := range pages {
			if want := tenth / len(scanners); n < want*98/100 || n > want*102/100 {
				t.Errorf("%v: %v gets %d pages, want %d", scanners, kind, n, want)
			}
		}
	}
}

func TestProgress(t *testing.T) {
	testkit.Bulk(t)
	var b Budget
	_, now := simulate(&b, map[cfs.ScanKind]int{cfs.ScanReclaim: 3, cfs.ScanRestripe: 1})
	b.Charge(1, cfs.Scan{Kind: cfs.ScanRestripe, Done: 4, Total: 4}, pageCost, now) // ends
	b.Charge(1, cfs.Scan{Kind: cfs.ScanUrgent, Done: 1, Total: 4}, pageCost, now)   // has just begun
	if got := b.Progress(now); len(got) != 1 || got[0].Kind != uint32(cfs.ScanReclaim) || got[0].Done != 3 || got[0].Total != 12 {
		t.Errorf("Progress = %v", got)
	}
	if got := b.Progress(now.Add(time.Minute)); len(got) != 0 {
		t.Errorf("Progress of silent servers = %v", got)
	}
}
