package store

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/nvme"
)

// chapterRecords is how many records a scan sorts by group at a time. The leader then reads runs of
// adjacent rows instead of single ones.
const chapterRecords = 32 << 10

// scans makes the scans of all devices keep to the leader's budget. A server has one query of each
// kind in flight, and pauses after it for as long as the leader says. The zero value is ready.
type scans struct {
	mu      sync.Mutex
	kinds   map[cfs.ScanKind]*scanTurn
	running map[*scan]cfs.Scan
	chapter int // replaces chapterRecords in tests
}

func (all *scans) chapterSize() int { return cmp.Or(all.chapter, chapterRecords) }

// scanTurn orders the queries of one kind.
type scanTurn struct {
	held chan struct{} // one token
	due  time.Time     // of the next query; guarded by the token
}

// scan is one pass over a device. One goroutine uses it.
type scan struct {
	s      *Store
	kind   cfs.ScanKind
	urgent func() bool // reports whether something waits for the pass now
	// done and total are in shards, or in slots for cfs.ScanMissing. done includes the next query.
	done, total uint64
}

func always() bool { return true }

// end removes the scan from the progress that the server reports.
func (sc *scan) end() {
	all := &sc.s.scans
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.running, sc)
}

// note records the progress of a scan, and returns the sum of its kind and that kind's turn.
func (all *scans) note(sc *scan, kind cfs.ScanKind) (sum cfs.Scan, _ *scanTurn) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.kinds == nil {
		all.kinds, all.running = map[cfs.ScanKind]*scanTurn{}, map[*scan]cfs.Scan{}
	}
	if all.kinds[kind] == nil {
		all.kinds[kind] = &scanTurn{held: make(chan struct{}, 1)}
	}
	sum.Kind, all.running[sc] = kind, cfs.Scan{Kind: kind, Done: min(sc.done, sc.total), Total: sc.total}
	for _, o := range all.running {
		if o.Kind == kind {
			sum.Done, sum.Total = sum.Done+o.Done, sum.Total+o.Total
		}
	}
	return sum, all.kinds[kind]
}

// query sends a page of the scan when the budget allows.
func (sc *scan) query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	kind := sc.kind
	if sc.urgent() {
		kind = cfs.ScanUrgent
	}
	_, turn := sc.s.scans.note(sc, kind)
	select {
	case turn.held <- struct{}{}:
		defer func() { <-turn.held }()
	case <-ctx.Done():
		return nil, contextError("scan", ctx)
	}
	if wait := time.Until(turn.due); wait > 0 && ctxtime.Sleep(ctx, wait) != nil {
		return nil, contextError("scan", ctx)
	}
	q.Scan, _ = sc.s.scans.note(sc, kind)
	began := time.Now()
	a, err := sc.s.query(ctx, q)
	if err == nil {
		turn.due = time.Now().Add(a.Pause(time.Since(began)))
	}
	return a, err
}

// fates returns the fate of each record's stripe. The records must be in key order.
func (sc *scan) fates(ctx context.Context, recs []nvme.Record) ([]cfs.Fate, error) {
	order := make([]int32, len(recs))
	for i := range order {
		order[i] = int32(i)
	}
	slices.SortFunc(order, func(i, j int32) int { return cmp.Or(cmp.Compare(recs[i].PG, recs[j].PG), cmp.Compare(i, j)) })
	fates := make([]cfs.Fate, len(recs))
	for page := range slices.Chunk(order, cfs.MaxFates) {
		refs := make([]cfs.StripeRef, len(page))
		for n, i := range page {
			refs[n] = cfs.StripeRef{PG: recs[i].PG, Stripe: recs[i].Key.Stripe}
		}
		sc.done += uint64(len(page))
		answers, err := queryFates(ctx, sc.query, refs)
		if err != nil {
			return nil, err
		}
		for n, i := range page {
			fates[i] = answers[n]
		}
	}
	return fates, nil
}

// queryFates returns the fates of at most cfs.MaxFates stripes.
func queryFates(ctx context.Context, query func(context.Context, *cfs.Query) (*cfs.Answer, error), refs []cfs.StripeRef) ([]cfs.Fate, error) {
	a, err := query(ctx, &cfs.Query{Kind: cfs.QueryFates, Stripes: refs})
	if err != nil {
		return nil, err
	}
	if len(a.Fates) != len(refs) {
		return nil, cfs.Errorf("query the stripe table", cfs.BadRequest, "got %d results for %d stripes", len(a.Fates), len(refs))
	}
	return a.Fates, nil
}

// records yields a log's records in key order, from the first or after a key.
func records(log *nvme.Log, after *nvme.Key) iter.Seq[nvme.Record] {
	return func(yield func(nvme.Record) bool) {
		for recs := log.List(after, cfs.MaxFates); len(recs) > 0; recs = log.List(&recs[len(recs)-1].Key, cfs.MaxFates) {
			for _, rec := range recs {
				if !yield(rec) {
					return
				}
			}
		}
	}
}

// chapters yields the wanted records, a chapter at a time. It reuses the slice.
func (all *scans) chapters(recs iter.Seq[nvme.Record], wanted func(nvme.Record) bool) iter.Seq[[]nvme.Record] {
	return func(yield func([]nvme.Record) bool) {
		var chapter []nvme.Record
		for rec := range recs {
			if wanted != nil && !wanted(rec) {
				continue
			}
			if chapter = append(chapter, rec); len(chapter) == all.chapterSize() {
				if !yield(chapter) {
					return
				}
				chapter = chapter[:0]
			}
		}
		if len(chapter) > 0 {
			yield(chapter)
		}
	}
}
