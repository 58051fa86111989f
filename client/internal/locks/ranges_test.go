package locks

import (
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// Random locks and unlocks against a lock for each byte.
func TestLockedRanges(t *testing.T) {
	const size = 24
	at := func(i int) uint64 { // the bytes at both ends of what there is
		if i < size/2 {
			return uint64(i)
		}
		return cfs.MaxLockEnd - uint64(size-1-i)
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	var r lockedRanges
	var model [size]cfs.LockType
	for range 20000 {
		first := rnd.IntN(size)
		last := first + rnd.IntN(size-first)
		typ := cfs.LockType(rnd.IntN(int(cfs.LockWrite) + 1))
		r = r.with(&cfs.Lock{Type: typ, Start: at(first), End: at(last)})
		for i := first; i <= last; i++ {
			model[i] = typ
		}
		for i, x := range r {
			if x.Start > x.End || x.Type == cfs.LockNone || i > 0 && (x.Start <= r[i-1].End || x.Start == r[i-1].End+1 && x.Type == r[i-1].Type) {
				t.Fatalf("not in order, or not joined: %v", r)
			}
		}
		from := rnd.IntN(size)
		to := from + rnd.IntN(size-from)
		next := at(from)
		for _, x := range r.within(at(from), at(to)) {
			if x.Start != next || x.End > at(to) {
				t.Fatalf("from %d to %d: %v", at(from), at(to), r.within(at(from), at(to)))
			}
			next = x.End + 1
			for i := range size {
				if at(i) >= x.Start && at(i) <= x.End && model[i] != x.Type {
					t.Fatalf("byte %d is %d, want %d", at(i), x.Type, model[i])
				}
			}
		}
		if next != at(to)+1 {
			t.Fatalf("from %d to %d: it ends before %d", at(from), at(to), next)
		}
	}
}
