package check

import (
	"math/bits"
	"slices"
)

// maxTallyBuckets keeps a tally within 8 MiB.
const maxTallyBuckets = 1 << 20

// tally compares two tables that are sorted by different keys, in one sequential pass over each.
//
// The rows of one table add the hashes of the facts that they state to a bucket, and the rows of
// the other subtract theirs. If the tables agree, every bucket ends at zero. If they do not, a
// bucket hides that with a probability of 2^-63. Only the rows of the other buckets are then
// compared one by one.
type tally []uint64

// newTally returns a tally for about the given number of rows.
func newTally(rows uint64) tally { return make(tally, min(rows/4+16, maxTallyBuckets)) }

func (t tally) bucket(key uint64) *uint64 {
	i, _ := bits.Mul64(mix(key), uint64(len(t)))
	return &t[i]
}

// add counts a fact n times. A negative count is its two's complement.
func (t tally) add(key, fact, n uint64) { *t.bucket(key) += (fact | 1) * n }

func (t tally) remove(key, fact, n uint64) { t.add(key, fact, -n) }

// differs reports whether the tables disagree about a key, or about another one in its bucket.
func (t tally) differs(key uint64) bool { return *t.bucket(key) != 0 }

func (t tally) balanced() bool {
	return !slices.ContainsFunc(t, func(sum uint64) bool { return sum != 0 })
}

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// hashOf returns the hash of a sequence of numbers.
func hashOf(fields ...uint64) uint64 {
	const golden = 0x9e3779b97f4a7c15
	h := uint64(len(fields))
	for _, f := range fields {
		h = mix(h+golden) ^ f
	}
	return mix(h + golden)
}

// hashOfBytes returns the FNV-1a hash of b.
func hashOfBytes[T string | []byte](b T) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(b) {
		h = (h ^ uint64(b[i])) * 1099511628211
	}
	return h
}
