package top

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestQuantileError(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var first, second Hist
	first.Observe(time.Second)
	before := first.Read()
	took := make([]time.Duration, 1000)
	for i := range took {
		took[i] = time.Duration(1e3 * math.Pow(1e8, rng.Float64())) // 1 µs to 100 s
		[]*Hist{&first, &second}[i%2].Observe(took[i])
	}
	slices.Sort(took)
	a, b := first.Read().Since(before), second.Read()
	coarse := func(f Figures) Figures {
		f.Fine = nil
		return f
	}
	for _, tc := range []struct {
		name      string
		figures   Figures
		tolerance float64
	}{
		{"current servers", a.Plus(b), 0.1},
		{"older servers", coarse(a).Plus(coarse(b)), 0.5},
		{"mixed versions", coarse(a).Plus(b), 1},
	} {
		for i, want := range took {
			q := float64(i+1) / float64(len(took))
			if got := tc.figures.Quantile(q); math.Abs(float64(got)/float64(want)-1) > tc.tolerance {
				t.Errorf("%s: quantile %v is %v, want %v", tc.name, q, got, want)
			}
		}
	}
}
