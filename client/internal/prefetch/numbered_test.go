package prefetch

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// lookUp plays count lookups through a cache of the predictions, which is emptied every lifetime
// lookups. It returns the misses and the predicted names.
func lookUp(count, lifetime int, name func(i int) string) (misses, predicted int) {
	var p numberedLookups
	cached := map[string]bool{}
	for i := range count {
		if i%lifetime == 0 {
			clear(cached)
		}
		if n := name(i); !cached[n] {
			names, _ := p.miss(n, true)
			for _, n := range names {
				cached[n] = true
			}
			misses, predicted = misses+1, predicted+len(names)
		}
	}
	return misses, predicted
}

func TestSequencesArePredicted(t *testing.T) {
	const count = 4000
	for kind, name := range map[string]func(int) string{
		"plain":        func(i int) string { return fmt.Sprint(i) },
		"stride":       func(i int) string { return fmt.Sprint(3 + 8*i) },
		"padded":       func(i int) string { return fmt.Sprintf("v2_img%06d.mp4", i) },
		"rename":       func(i int) string { return fmt.Sprint(i/2, []string{".tmp", ""}[i%2]) },
		"four threads": func(i int) string { return fmt.Sprint("file.", i%4, ".", i/4) },
	} {
		for _, lifetime := range []int{count, 200} {
			if misses, predicted := lookUp(count, lifetime, name); misses > count/20 || predicted > 3*count {
				t.Errorf("%s, cached for %d: %d misses and %d predictions for %d lookups", kind, lifetime, misses, predicted, count)
			}
		}
	}
}

func TestOtherNamesCostFewPredictions(t *testing.T) {
	const count = 4000
	rng := rand.New(rand.NewPCG(1, 1))
	order := rng.Perm(count)
	for kind, name := range map[string]func(int) string{
		"shuffled":   func(i int) string { return fmt.Sprint(order[i]) },
		"hashes":     func(int) string { return fmt.Sprintf("%x", rng.Uint64()) },
		"descending": func(i int) string { return fmt.Sprint(count - i) },
	} {
		if _, predicted := lookUp(count, count, name); predicted > count/100 {
			t.Errorf("%s: %d predictions", kind, predicted)
		}
	}
	if _, predicted := lookUp(count, 1, func(i int) string { return fmt.Sprint(i) }); predicted > count {
		t.Errorf("%d predictions for %d lookups, although none is cached", predicted, count)
	}
}

func FuzzMiss(f *testing.F) {
	f.Add("a", "b", uint64(95), uint64(1))
	f.Add(strings.Repeat("x", 253), "", uint64(90), uint64(1))
	f.Add("", "0", uint64(0), uint64(1e14))
	f.Fuzz(func(t *testing.T, prefix, suffix string, first, stride uint64) {
		var p numberedLookups
		for i := range uint64(2 * strideStreak) {
			names, _ := p.miss(fmt.Sprint(prefix, first+i*stride, suffix), true)
			for _, name := range names {
				if !cfs.ValidName(name) || len(names) > cfs.MaxQueryNames {
					t.Fatalf("predicted %q among %d names", name, len(names))
				}
			}
		}
	})
}
