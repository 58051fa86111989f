package perf

import (
	"fmt"
	"strings"
)

// boundKinds has the user's name for each kind of target, most severe first.
var boundKinds = []struct{ kind, noun string }{
	{KindLimit, "limit"}, {KindHard, "floor"}, {KindReport, "target"},
}

// missedAs reports whether v is of the given kind, was measured and was missed.
func (v *Verdict) missedAs(kind string) bool { return v.Kind == kind && v.Failed == "" && v.missed() }

// shortfall describes a miss, for example "file-write (0.05, want >= 0.06)".
func (v *Verdict) shortfall() string {
	got := v.quantity(v.Measured)
	if v.Met {
		return fmt.Sprintf("%s (%s, %.0f %% worse than the baseline)", v.Name, got, 100**v.Worse)
	}
	return fmt.Sprintf("%s (%s, want %s %s)", v.Name, got, v.Op, v.quantity(v.Value))
}

// Misses returns one line for each limit, floor and target that was measured and missed.
func (r *GateReport) Misses() []string {
	var lines []string
	for _, k := range boundKinds {
		for i := range r.Verdicts {
			if v := &r.Verdicts[i]; v.missedAs(k.kind) {
				lines = append(lines, fmt.Sprintf("%s missed: %s", k.noun, v.shortfall()))
			}
		}
	}
	return lines
}

// Summary returns one line that names every bound that failed to run, was missed, could not be
// measured, or was met in only some attempts. Misses that fail the gate come with their figures.
func (r *GateReport) Summary() string {
	var parts []string
	add := func(title string, describe func(v *Verdict) (text string, ok bool)) {
		var list []string
		for i := range r.Verdicts {
			if text, ok := describe(&r.Verdicts[i]); ok {
				list = append(list, text)
			}
		}
		if len(list) > 0 {
			parts = append(parts, title+": "+strings.Join(list, ", "))
		}
	}
	add("benchmark failed", func(v *Verdict) (string, bool) { return v.Name, v.Failed != "" && !v.Unmeasurable })
	for _, k := range boundKinds {
		add(k.noun+"s missed", func(v *Verdict) (string, bool) {
			if v.missedAs(k.kind) && v.fails() {
				return v.shortfall(), true
			}
			return v.Name, v.missedAs(k.kind)
		})
	}
	add("not measured", func(v *Verdict) (string, bool) { return v.Name, v.Unmeasurable })
	add("not always met", func(v *Verdict) (string, bool) {
		return fmt.Sprintf("%s (%s)", v.Name, v.unsteady()), v.Failed == "" && v.unsteady() != ""
	})
	if len(parts) == 0 {
		return "all bounds met"
	}
	return strings.Join(parts, "; ")
}
