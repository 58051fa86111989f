package stride

import (
	"math/rand/v2"
	"testing"
)

func has(p Pattern, x uint64) bool {
	return p.Off <= x && x < p.End && (p.Stride == 0 || (x-p.Off)%p.Stride < p.Len)
}

func TestPatternsMatchTheirBytes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	random := func() Pattern {
		p := Pattern{Off: r.Uint64N(30)}
		if p.End = p.Off + 1 + r.Uint64N(60); r.IntN(4) > 0 {
			p.Len = 1 + r.Uint64N(3)
			p.Stride = p.Len + 1 + r.Uint64N(5)
		}
		return p
	}
	for range 20_000 {
		p, q := random(), random()
		off := r.Uint64N(90)
		end := off + 1 + r.Uint64N(4)
		union, firstCommon, covers, overlaps := Set{p}.Add(q), p.End, true, false
		for x := range uint64(100) {
			if has(p, x) && has(q, x) {
				firstCommon = min(firstCommon, x)
			}
			if off <= x && x < end {
				covers, overlaps = covers && has(p, x), overlaps || has(p, x)
			}
			if union.Covers(x, x+1) != (has(p, x) || has(q, x)) {
				t.Fatalf("%v and %v make %v, which is wrong at %d", p, q, union, x)
			}
		}
		if p.Before(q).End != firstCommon || p.Covers(off, end) != covers || (Set{p}).Overlaps(off, end) != overlaps {
			t.Fatalf("%v: wrong result with %v or [%d, %d)", p, q, off, end)
		}
	}
}

func TestPredictor(t *testing.T) {
	for name, c := range map[string]struct {
		writes [][2]uint64
		want   Pattern
	}{
		"strided":    {[][2]uint64{{10, 20}, {50, 60}, {90, 100}}, Pattern{90, 90 + 40*MaxRecords, 10, 40}},
		"split":      {[][2]uint64{{10, 12}, {12, 20}, {50, 55}, {55, 60}, {90, 93}}, Pattern{90, 90 + 40*MaxRecords, 10, 40}},
		"sequential": {[][2]uint64{{0, 10}, {10, 20}, {20, 30}}, Pattern{Off: 20, End: 150}},
		"random":     {[][2]uint64{{10, 20}, {50, 60}, {70, 80}}, Pattern{}},
		"backward":   {[][2]uint64{{90, 100}, {50, 60}, {10, 20}}, Pattern{}},
		"in place":   {[][2]uint64{{0, 10}, {0, 10}, {0, 10}}, Pattern{}},
	} {
		var p Predictor
		var got Pattern
		for _, w := range c.writes {
			got, _ = p.Next(w[0], w[1])
		}
		if got != c.want {
			t.Errorf("%s: predicted %v, want %v", name, got, c.want)
		}
	}
}
