package figures

import (
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/perf"
)

// outcome says how the first system compares with its rivals in one workload. A difference counts
// only if the rounds do not overlap.
type outcome int

const (
	uncompared outcome = iota // the first system or all rivals lack a result
	leads                     // its slowest round beats every round of every rival
	ties
	loses // the slowest round of one rival beats all of its rounds, or it failed
)

type verdict struct {
	outcome outcome
	ratio   float64 // of its median speed to that of the fastest rival
}

func (v verdict) String() string {
	switch {
	case v.outcome == uncompared:
		return "-"
	case v.outcome == ties:
		return "ties"
	case v.outcome == leads:
		return fmt.Sprintf("leads, %.1f times", v.ratio)
	case v.ratio == 0:
		return "failed"
	}
	return fmt.Sprintf("loses, %.1f times", 1/v.ratio)
}

// margin returns the size of a lead or a loss, as a factor of at least 1.
func (v verdict) margin() float64 { return max(v.ratio, 1/v.ratio) }

// rivals returns the other shared file systems. Another configuration of the first system is no
// rival, and neither is a local disk, which has one mount.
func (t tables) rivals() []System {
	return slices.DeleteFunc(slices.Clone(t.Systems), func(s System) bool { return s.Mounts < 2 || s.Type == t.Systems[0].Type })
}

// speeds returns the rates of the rounds in increasing order, or nil if a round failed.
func (t tables) speeds(w workload, s System) (rates []float64) {
	if median, _ := t.result(w, s); median == 0 {
		return nil
	}
	for _, round := range t.row(w, s).Rounds {
		rate := round[w.metric]
		if w.metric == perf.Seconds {
			rate = 1 / rate
		}
		rates = append(rates, rate)
	}
	slices.Sort(rates)
	return rates
}

// judge compares the first system with the fastest of all its rivals.
func (t tables) judge(w workload) verdict { return t.judgeAgainst(w, t.rivals()...) }

func (t tables) judgeAgainst(w workload, rivals ...System) verdict {
	// Each is the maximum over the rivals.
	var slowest, median, fastest float64
	for _, s := range rivals {
		if rates := t.speeds(w, s); rates != nil {
			m, _ := perf.Median(rates)
			slowest = max(slowest, rates[0])
			median = max(median, m)
			fastest = max(fastest, rates[len(rates)-1])
		}
	}
	if median == 0 || t.row(w, t.Systems[0]) == nil {
		return verdict{outcome: uncompared}
	}
	own := t.speeds(w, t.Systems[0])
	if own == nil {
		return verdict{outcome: loses}
	}
	ownMedian, _ := perf.Median(own)
	v := verdict{ties, ownMedian / median}
	if own[0] > fastest {
		v.outcome = leads
	} else if own[len(own)-1] < slowest {
		v.outcome = loses
	}
	return v
}
