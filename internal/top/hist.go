package top

import (
	"math/bits"
	"slices"
	"sync/atomic"
	"time"
)

// Buckets is how many a Hist has: bucket i counts what took less than 1<<i microseconds and
// not less than half of that; the last one takes the rest.
const Buckets = 32

// subBuckets is the number of equal parts of each bucket. The middle of a part is within 1/16 of
// every duration in it, from 1 µs on.
const subBuckets = 8

// Hist counts durations by powers of two, and by their parts. Its zero value is ready for any
// number of goroutines.
type Hist struct {
	count, totalNS atomic.Uint64
	fine           [Buckets * subBuckets]atomic.Uint64
}

// Figures are what a Hist has counted.
type Figures struct {
	Count   uint64
	TotalNS uint64
	Buckets []uint64 // without those at the end that are 0
	// Fine has the counts of each bucket's parts. It lacks what older servers have counted.
	Fine []uint64
}

// Observe counts one; a negative duration counts as none.
func (h *Hist) Observe(d time.Duration) {
	d = max(d, 0)
	h.count.Add(1)
	h.totalNS.Add(uint64(d))
	bucket := min(bits.Len64(uint64(d/time.Microsecond)), Buckets-1)
	start, width := partsOf(bucket)
	h.fine[bucket*subBuckets+int(min((d-start)/width, subBuckets-1))].Add(1)
}

// partsOf returns where a bucket begins, and the width of its parts.
func partsOf(bucket int) (start, width time.Duration) {
	if bucket > 0 {
		start = time.Microsecond << (bucket - 1)
	}
	return start, (time.Microsecond<<bucket - start) / subBuckets
}

// Read is what was counted so far. What is counted meanwhile may be in some of it.
func (h *Hist) Read() Figures {
	f := Figures{Count: h.count.Load(), TotalNS: h.totalNS.Load()}
	if f.Count == 0 {
		return f
	}
	f.Buckets, f.Fine = make([]uint64, Buckets), make([]uint64, len(h.fine))
	for i := range h.fine {
		f.Fine[i] = h.fine[i].Load()
		f.Buckets[i/subBuckets] += f.Fine[i]
	}
	f.Buckets, f.Fine = trim(f.Buckets), trim(f.Fine)
	return f
}

func trim(counts []uint64) []uint64 {
	for len(counts) > 0 && counts[len(counts)-1] == 0 {
		counts = counts[:len(counts)-1]
	}
	return counts
}

// Since is what was counted after earlier figures of the same. Those of another time, of before
// a restart, are as none.
func (f Figures) Since(old Figures) Figures {
	if old.Count > f.Count || old.TotalNS > f.TotalNS || len(old.Buckets) > len(f.Buckets) {
		return f
	}
	return Figures{f.Count - old.Count, f.TotalNS - old.TotalNS, subtract(f.Buckets, old.Buckets), subtract(f.Fine, old.Fine)}
}

func subtract(counts, old []uint64) []uint64 {
	counts = slices.Clone(counts)
	for i := range min(len(counts), len(old)) {
		counts[i] -= min(old[i], counts[i])
	}
	return trim(counts)
}

// Plus is what both have counted.
func (f Figures) Plus(o Figures) Figures {
	return Figures{f.Count + o.Count, f.TotalNS + o.TotalNS, add(f.Buckets, o.Buckets), add(f.Fine, o.Fine)}
}

func add(a, b []uint64) []uint64 {
	sums := make([]uint64, max(len(a), len(b)))
	copy(sums, a)
	for i, n := range b {
		sums[i] += n
	}
	return sums
}

// Mean is the mean duration.
func (f Figures) Mean() time.Duration {
	if f.Count == 0 {
		return 0
	}
	return time.Duration(f.TotalNS / f.Count)
}

// Quantile returns the duration that the share q of all durations does not exceed, or 0 if there
// are none. It is the middle of a bucket's part. Without fine counts it is the middle of the
// bucket, which is up to half too high and a quarter too low.
func (f Figures) Quantile(q float64) time.Duration {
	rank := max(uint64(q*float64(sum(f.Buckets))+0.5), 1)
	bucket, rank := locate(f.Buckets, rank)
	if bucket < 0 {
		return 0
	}
	start, width := partsOf(min(bucket, Buckets-1))
	parts := f.Fine[min(bucket*subBuckets, len(f.Fine)):min((bucket+1)*subBuckets, len(f.Fine))]
	// If only some servers have fine counts, theirs stand for the whole bucket.
	share := float64(sum(parts)) / float64(f.Buckets[bucket])
	part, _ := locate(parts, max(uint64(float64(rank)*share), 1))
	if part < 0 {
		return start + width*subBuckets/2
	}
	return start + width*time.Duration(part) + width/2
}

// locate returns the index of the count that holds a rank, from 1, and the rank within that count.
// The index is -1 if the counts add up to less.
func locate(counts []uint64, rank uint64) (int, uint64) {
	for i, n := range counts {
		if rank <= n {
			return i, rank
		}
		rank -= n
	}
	return -1, 0
}

func sum(counts []uint64) (total uint64) {
	for _, n := range counts {
		total += n
	}
	return total
}
