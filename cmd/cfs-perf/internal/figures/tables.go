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

const (
	// noiseRatio is the ratio up to which two results count as equal.
	noiseRatio = 1.2
	// summaryLosses is the number of lost workloads that the summary adds to the headline jobs.
	summaryLosses = 2
)

// tables renders the regions of a record.
type tables struct {
	*Record
	rows map[string]*perf.Row // by labels
}

// regions returns the text of each region, by name.
func (r *Record) regions() (map[string]string, error) {
	t := tables{r, map[string]*perf.Row{}}
	jobs := slices.Concat(headlineJobs, otherJobs)
	all := slices.Concat(jobs, oneMountWorkloads)
	for _, row := range r.Report.Rows {
		// Omitting a workload silently could hide a loss.
		labels, _, _ := strings.Cut(row.Labels.String(), "/engine=")
		if !slices.ContainsFunc(all, func(w workload) bool { return w.labels == labels }) {
			return nil, fmt.Errorf("the record has the unknown workload %q", labels)
		}
		t.rows[row.Labels.String()] = row
	}
	// A local disk has one mount. It runs no jobs, and is no alternative to a shared file system.
	shared := slices.DeleteFunc(slices.Clone(r.Systems), func(s System) bool { return s.Mounts < 2 })
	return map[string]string{
		"setup":     t.setup(),
		"one-mount": t.table(oneMountWorkloads, r.Systems),
		"jobs":      t.table(jobs, shared),
		"summary":   t.summary(all, shared),
		"ratios":    t.ratios(slices.Concat(oneMountWorkloads, jobs)),
	}, nil
}

func (t tables) setup() string {
	s, m := t.Settings, t.Report.Machine
	command := fmt.Sprintf("cfs-perf peers --file %s --files %d --runtime %s --job-scale %g", units.Bytes(s.FileBytes), s.Files, time.Duration(s.Runtime), s.JobScale)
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

// summary shows the headline jobs, and the largest losses of the first system among the others.
func (t tables) summary(all []workload, systems []System) string {
	var compared int
	var losses []workload
	ratios := map[workload]float64{}
	for _, w := range all {
		ratios[w] = t.bestRivalRatio(w, systems)
		if ratios[w] > 0 {
			compared++
		}
		if ratios[w] > noiseRatio {
			losses = append(losses, w)
		}
	}
	text := fmt.Sprintf("Measured at commit `%s` on %s (%s).\n", t.Commit, units.Count(t.Report.Machine.CPUs, "core"), t.CPU)
	if compared > 0 {
		text += fmt.Sprintf("Another file system beats %s by over a fifth in %d of %s.", systems[0].Title, len(losses), units.Count(compared, "job"))
		if len(losses) > 0 {
			text += " The table includes the largest losses."
		}
		text += "\n"
	}
	losses = slices.DeleteFunc(losses, func(w workload) bool { return slices.Contains(headlineJobs, w) })
	slices.SortStableFunc(losses, func(a, b workload) int { return cmp.Compare(ratios[b], ratios[a]) })
	return text + "\n" + t.table(slices.Concat(headlineJobs, losses[:min(len(losses), summaryLosses)]), systems)
}

// bestRivalRatio returns the speed of the fastest system of another type, relative to the first
// system. It is infinite if the first system failed, and 0 if no rival has a result.
func (t tables) bestRivalRatio(w workload, systems []System) (ratio float64) {
	speed := func(s System) float64 {
		v, _ := t.result(w, s)
		if w.metric == perf.Seconds && v > 0 {
			return 1 / v
		}
		return v
	}
	for _, s := range systems {
		if s.Type != systems[0].Type && speed(s) > 0 {
			ratio = max(ratio, speed(s)/speed(systems[0]))
		}
	}
	return ratio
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

// table has a column for each system, and a row for each workload that any of them ran.
func (t tables) table(workloads []workload, systems []System) string {
	rows := [][]string{{"job"}}
	for _, s := range systems {
		rows[0] = append(rows[0], s.Title)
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
