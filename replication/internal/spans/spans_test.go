package spans

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestMapMatchesAnArray(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	var want [40]int
	var m Map[int]
	pick := func() (off, end uint64) {
		x, y := rng.Uint64N(41), rng.Uint64N(41)
		return min(x, y), max(x, y)
	}
	for range 2000 {
		off, end := pick()
		v := rng.IntN(4)
		if copy(want[off:], slices.Repeat([]int{v}, int(end-off))); v == 0 {
			m.Clear(off, end)
		} else {
			m.Set(off, end, v)
		}
		var got []int
		off, end = pick()
		for s := range m.Cover(off, end) {
			got = append(got, slices.Repeat([]int{s.Value}, int(s.End-s.Off))...)
		}
		if !slices.Equal(got, want[off:end]) {
			t.Fatalf("[%d, %d) of %v is %v, want %v", off, end, m, got, want[off:end])
		}
	}
}
