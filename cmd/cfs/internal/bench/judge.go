package bench

import (
	"cmp"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// A rate is an outlier below the median divided by rateFactor.
	rateFactor = 2
	// A sync is one above syncFactor times the median, unless it takes less than fastSync.
	syncFactor = 4
	fastSync   = time.Millisecond
	// nonVoter is the Detail of a metadata disk that no commit waits for.
	nonVoter = "not a voter"
)

// judge marks the outliers and finds the limit.
func judge(rows []*Row) *Result {
	measured := func(kind Kind) []*Row {
		return filter(rows, func(r *Row) bool { return r.Kind == kind && r.Error == "" })
	}
	drives, links := measured(Drive), measured(Network)
	written := filter(drives, func(r *Row) bool { return !r.Empty })
	markSlow(written)
	markSlow(links)
	slowLink := map[cfs.NodeID]bool{}
	for _, r := range links {
		slowLink[r.Node] = r.Outlier
	}
	paths := filter(measured(Path), func(r *Row) bool { return !slowLink[r.Node] && !slowLink[r.Peer] })
	markSlow(paths)
	markSlowSyncs(filter(measured(Sync), func(r *Row) bool { return r.Detail != nonVoter }))

	result := &Result{Rows: rows, Outliers: []string{}, Unjudged: []string{}}
	for _, r := range rows {
		if r.Outlier {
			result.Outliers = append(result.Outliers, r.Name)
		}
		if r.Empty {
			result.Unjudged = append(result.Unjudged, r.Name)
		}
	}
	if len(result.Unjudged) == 0 { // Any of those drives could be the limit.
		result.limitBy(drives, "the drives")
		result.limitBy(links, "the network between the servers")
	}
	return result
}

func filter(rows []*Row, keep func(*Row) bool) []*Row {
	return slices.DeleteFunc(slices.Clone(rows), func(r *Row) bool { return !keep(r) })
}

func byRate(a, b *Row) int { return cmp.Compare(a.BytesPerSecond, b.BytesPerSecond) }

func markSlow(rows []*Row) {
	slices.SortFunc(rows, byRate)
	for _, r := range rows {
		r.Outlier = r.BytesPerSecond < rows[len(rows)/2].BytesPerSecond/rateFactor
	}
}

func markSlowSyncs(rows []*Row) {
	slices.SortFunc(rows, func(a, b *Row) int { return cmp.Compare(a.LatencyNS, b.LatencyNS) })
	for _, r := range rows {
		r.Outlier = r.LatencyNS > max(uint64(fastSync), syncFactor*rows[(len(rows)-1)/2].LatencyNS)
	}
}

// limitBy lowers the limit to what parts of one kind allow. Stripes are spread over all of them, so
// the slowest sets the pace.
func (r *Result) limitBy(parts []*Row, name string) {
	if len(parts) == 0 {
		return
	}
	slowest := slices.MinFunc(parts, byRate)
	if slowest.Outlier {
		name = slowest.Name
	}
	if rate := slowest.BytesPerSecond * uint64(len(parts)); r.Limit == "" || rate < r.LimitBytesPerSecond {
		r.Limit, r.LimitBytesPerSecond = name, rate
	}
}
