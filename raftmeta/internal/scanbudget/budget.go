// Package scanbudget limits all background scans together to a tenth of one core on the leader.
//
// The leader serves a page at once, and tells the scanner how long to pause before the next. The
// pauses form a schedule, so more scanners wait longer and no request waits on the leader. Each
// kind of scan has its own schedule, and the kinds that are running get equal shares. A few urgent
// pages therefore never queue behind the routine scans of a thousand devices.
package scanbudget

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// share is the inverse of the part of the time that scans may take.
	share = 10
	// burst is how much idle time a kind may make up for. A short scan then needs no pause.
	burst = 2 * time.Second
	// activeFor is how long a kind keeps its share after its schedule has ended.
	activeFor = time.Second
	// A scan is shown once it has run for shownAfter, and until it is overdue by as much.
	shownAfter = 10 * time.Second
)

// Budget is safe for concurrent use. The zero value is ready.
type Budget struct {
	mu    sync.Mutex
	kinds map[cfs.ScanKind]schedule
	scans map[scanner]progress
}

type schedule struct {
	paid time.Time // when the pages so far are paid for
	used time.Time // of the last page
}

type scanner struct {
	node cfs.NodeID
	kind cfs.ScanKind
}

type progress struct {
	cfs.Scan
	began, due time.Time
}

// Charge records that a page of a node's scan took cost, and returns the pause before its next.
func (b *Budget) Charge(node cfs.NodeID, scan cfs.Scan, cost time.Duration, now time.Time) (pause time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.kinds == nil {
		b.kinds, b.scans = map[cfs.ScanKind]schedule{}, map[scanner]progress{}
	}
	active := time.Duration(1)
	for kind, s := range b.kinds {
		if kind != scan.Kind && min(now.Sub(s.paid), now.Sub(s.used)) < activeFor {
			active++
		}
	}
	paid := now.Add(-min(now.Sub(b.kinds[scan.Kind].paid), burst)).Add(cost * share * active)
	b.kinds[scan.Kind] = schedule{paid: paid, used: now}
	pause = max(0, paid.Sub(now))

	key := scanner{node, scan.Kind}
	p := b.scans[key]
	if p.overdue(now) {
		p.began = now
	}
	if b.scans[key] = (progress{scan, p.began, now.Add(pause)}); scan.Done >= scan.Total {
		delete(b.scans, key)
	}
	return pause
}

func (p progress) overdue(now time.Time) bool { return now.Sub(p.due) > shownAfter }

// Progress returns the sums of the long scans of each kind.
func (b *Budget) Progress(now time.Time) []*wirepb.Scan {
	b.mu.Lock()
	defer b.mu.Unlock()
	sums := map[cfs.ScanKind]*wirepb.Scan{}
	for _, p := range b.scans {
		if p.overdue(now) || now.Sub(p.began) < shownAfter {
			continue
		}
		sum := cmp.Or(sums[p.Kind], &wirepb.Scan{Kind: uint32(p.Kind)})
		sum.Done, sum.Total, sums[p.Kind] = sum.Done+p.Done, sum.Total+p.Total, sum
	}
	return slices.SortedFunc(maps.Values(sums), func(x, y *wirepb.Scan) int { return cmp.Compare(x.Kind, y.Kind) })
}
