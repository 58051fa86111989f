package figures

import (
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/perf"
)

// ratios has the speed of each other system relative to the first. It has no rates, so that it can
// share a page with the tables of another run.
func (t tables) ratios(workloads []workload) string {
	base, others := t.Systems[0], t.Systems[1:]
	rows := [][]string{{"job"}}
	for _, s := range others {
		rows[0] = append(rows[0], s.Title+": speed ratio (range)")
	}
	for _, w := range workloads {
		if _, ran := t.result(w, base); !ran {
			continue
		}
		row := []string{w.title}
		for _, s := range others {
			row = append(row, speedRatio(w.metric, t.row(w, base), t.row(w, s)))
		}
		rows = append(rows, row)
	}
	return markdownTable(rows)
}

// speedRatio returns the median and the range of the ratios of each round. Comparing within a round
// cancels slow changes of the machine.
func speedRatio(metric perf.Metric, base, other *perf.Row) string {
	if other == nil || len(other.Rounds) == 0 || len(other.Rounds) != len(base.Rounds) {
		return "-"
	}
	var ratios []float64
	for i := range base.Rounds {
		from, to := base.Rounds[i][metric], other.Rounds[i][metric]
		if from <= 0 || to <= 0 {
			return "failed"
		}
		if metric == perf.Seconds {
			from, to = to, from
		}
		ratios = append(ratios, to/from)
	}
	median, _ := perf.Median(ratios)
	return fmt.Sprintf("%.2f (%.2f to %.2f)", median, slices.Min(ratios), slices.Max(ratios))
}
