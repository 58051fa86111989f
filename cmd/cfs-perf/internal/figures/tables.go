package figures

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf"
)

// summaryExtremes is the number of leads, and of losses, that the summary adds to its fixed rows.
const summaryExtremes = 3

// tables renders the regions of a record.
type tables struct {
	*Record
	rows map[string]*perf.Row // by labels
}

// regions returns the text of each region, by name.
func (r *Record) regions() (map[string]string, error) {
	t := tables{r, map[string]*perf.Row{}}
	all := slices.Concat(oneMountWorkloads, sharedWorkloads)
	for _, row := range r.Report.Rows {
		// Omitting a workload silently could hide a loss.
		labels, _, _ := strings.Cut(row.Labels.String(), "/engine=")
		if !slices.ContainsFunc(all, func(w workload) bool { return w.labels == labels }) {
			return nil, fmt.Errorf("the record has the unknown workload %q", labels)
		}
		t.rows[row.Labels.String()] = row
	}
	// A local disk has one mount. It runs no jobs.
	shared := slices.DeleteFunc(slices.Clone(r.Systems), func(s System) bool { return s.Mounts < 2 })
	return map[string]string{
		"setup":     t.setup(),
		"one-mount": t.table(oneMountWorkloads, r.Systems),
		"jobs":      t.table(sharedWorkloads, shared),
		"summary":   t.summary(all),
		"losses":    t.losses(all),
		"ratios":    t.ratios(all),
		"disk":      t.disk(all),
	}, nil
}

func (t tables) setup() string {
	s, m := t.Settings, t.Report.Machine
	command := fmt.Sprintf("cfs-perf peers --file %s --files %d --runtime %s --job-scale %g", units.Bytes(s.FileBytes), s.Files, time.Duration(s.Runtime), s.JobScale)
	if s.MinTime > 0 || s.Settle > 0 {
		command += fmt.Sprintf(" --min-time %s --settle %s", time.Duration(s.MinTime), time.Duration(s.Settle))
	}
	if s.DropCaches {
		command += " --drop-caches"
	}
	if s.Quick {
		command += " --quick"
	}
	if s.Tree != "" {
		command += " --tree " + s.Tree
	}
	text := fmt.Sprintf("Measured on %s at commit `%s`, on %s (%s) with %s of memory and Linux %s.\n",
		t.Started.Format(time.DateOnly), t.Commit, units.Count(m.CPUs, "core"), t.CPU, units.Format(t.MemoryBytes), m.Kernel)
	text += fmt.Sprintf("Each figure is the median of %s of `%s`.\n\n", units.Count(s.Rounds, "alternating round"), command)
	rows := [][]string{{"file system", "mounts", "setup"}}
	for _, system := range t.Systems {
		rows = append(rows, []string{system.Title, strconv.Itoa(system.Mounts), cmp.Or(system.Setup, system.Type)})
	}
	return text + markdownTable(rows)
}

// summary counts the outcomes of the first system, and shows its largest leads and losses.
func (t tables) summary(all []workload) string {
	byOutcome := map[outcome][]workload{}
	for _, w := range all {
		o := t.judge(w).outcome
		byOutcome[o] = append(byOutcome[o], w)
	}
	text := fmt.Sprintf("Measured at commit `%s` on %s (%s).\n", t.Commit, units.Count(t.Report.Machine.CPUs, "core"), t.CPU)
	if compared := len(all) - len(byOutcome[uncompared]); compared > 0 {
		text += fmt.Sprintf("Against the fastest other file system, %s leads in %d of %s, ties in %d and loses in %d.\n",
			t.Systems[0].Title, len(byOutcome[leads]), units.Count(compared, "job"), len(byOutcome[ties]), len(byOutcome[loses]))
		text += "A difference counts only if it holds across all rounds of a job. The table includes the largest leads and losses.\n"
	}
	fixed := []workload{coldRead, checkpoint}
	largest := func(o outcome) []workload {
		rows := slices.DeleteFunc(byOutcome[o], func(w workload) bool { return slices.Contains(fixed, w) })
		sortByMargin(rows, t.judge)
		return rows[:min(len(rows), summaryExtremes)]
	}
	return text + "\n" + t.table(slices.Concat(largest(leads), fixed, largest(loses)), slices.Concat(t.Systems[:1], t.rivals()))
}

// sortByMargin puts the workload with the largest difference first.
func sortByMargin(workloads []workload, judge func(workload) verdict) {
	slices.SortStableFunc(workloads, func(a, b workload) int { return cmp.Compare(judge(b).margin(), judge(a).margin()) })
}

// losses lists, for each rival, the workloads in which it beats the first system. The largest loss
// comes first.
func (t tables) losses(all []workload) string {
	var text strings.Builder
	for _, rival := range t.rivals() {
		judge := func(w workload) verdict { return t.judgeAgainst(w, rival) }
		lost := slices.DeleteFunc(slices.Clone(all), func(w workload) bool { return judge(w).outcome != loses })
		sortByMargin(lost, judge)
		var items []string
		for _, w := range lost {
			items = append(items, fmt.Sprintf("%s (%s)", w.title, strings.TrimPrefix(judge(w).String(), "loses, ")))
		}
		fmt.Fprintf(&text, "- **Slower than %s:** %s.\n", rival.Title, cmp.Or(strings.Join(items, "; "), "nowhere"))
	}
	return text.String()
}

// disk shows the bytes that the machine's disks moved, which reveal a read from a server's memory.
func (t tables) disk(workloads []workload) string {
	rows := [][]string{{"job"}}
	for _, s := range t.Systems {
		rows[0] = append(rows[0], s.Title+": MB read; written")
	}
	for _, w := range workloads {
		row, anyCounted := []string{w.title}, false
		for _, s := range t.Systems {
			cell := "-"
			if r := t.row(w, s); r != nil {
				if read, ok := r.Median[perf.DiskReadBytes]; ok {
					cell = threeDigits(math.Round(read/1e6)) + "; " + threeDigits(math.Round(r.Median[perf.DiskWrittenBytes]/1e6))
					anyCounted = true
				}
			}
			row = append(row, cell)
		}
		if anyCounted {
			rows = append(rows, row)
		}
	}
	return markdownTable(rows)
}

// row returns the results of a workload on a system, or nil if it did not run there.
func (t tables) row(w workload, s System) *perf.Row { return t.rows[w.labels+"/engine="+s.Name] }

// result returns the median of the rounds, or 0 if any of them failed.
func (t tables) result(w workload, s System) (median float64, ran bool) {
	row := t.row(w, s)
	if row == nil {
		return 0, false
	}
	var values []float64
	for _, round := range row.Rounds {
		if round[w.metric] <= 0 {
			return 0, true
		}
		values = append(values, round[w.metric])
	}
	return perf.Median(values)
}

// table has a column for each system, and a row for each workload that any of them ran. If
// the first system has rivals, the last column compares it with them.
func (t tables) table(workloads []workload, systems []System) string {
	rows := [][]string{{"job"}}
	for _, s := range systems {
		rows[0] = append(rows[0], s.Title)
	}
	hasRivals := len(t.rivals()) > 0
	if hasRivals {
		rows[0] = append(rows[0], t.Systems[0].Title+" against the fastest rival")
	}
	for _, w := range workloads {
		row, anyRan := []string{w.title}, false
		for _, s := range systems {
			cell := "-"
			if v, ran := t.result(w, s); ran {
				cell, anyRan = formatResult(v, w.metric), true
			}
			row = append(row, cell)
		}
		if hasRivals {
			row = append(row, t.judge(w).String())
		}
		if anyRan {
			rows = append(rows, row)
		}
	}
	return markdownTable(rows)
}

func formatResult(v float64, metric perf.Metric) string {
	switch {
	case v == 0:
		return "failed"
	case metric == perf.BytesPerSecond:
		return threeDigits(v/1e6) + " MB/s"
	case metric == perf.Seconds:
		return threeDigits(v) + " s"
	}
	return threeDigits(v) + "/s"
}

// threeDigits rounds to three significant digits, because further ones are noise.
func threeDigits(v float64) string {
	rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.3g", v), 64) // An overflow returns +Inf.
	text := strconv.FormatFloat(rounded, 'f', -1, 64)
	if rounded < 1000 || math.IsInf(rounded, 0) {
		return text
	}
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
