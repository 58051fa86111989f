package report

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/cost"
)

// Verdict says how a measured value compares with its target.
type Verdict string

// The verdicts.
const (
	Met         Verdict = "met"
	Missed      Verdict = "missed"
	NotMeasured Verdict = "not measured"
)

// Target is a goal of the deployment beside its measured value.
type Target struct {
	Name     string   `json:"name"`
	Goal     string   `json:"goal"`
	Measured *float64 `json:"measured"` // nil if the verdict is NotMeasured
	Unit     string   `json:"unit,omitempty"`
	Verdict  Verdict  `json:"verdict"`
	Note     string   `json:"note,omitempty"`
}

// Value returns the measured value with its unit, or "-".
func (t Target) Value() string {
	if t.Measured == nil {
		return "-"
	}
	return quantity(*t.Measured, t.Unit)
}

// quantity formats a value with at least three significant digits.
func quantity(v float64, unit string) string {
	decimals := 0
	if v != math.Trunc(v) {
		decimals = min(max(2-int(math.Floor(math.Log10(math.Abs(v)))), 0), 6)
	}
	return strings.TrimSpace(strconv.FormatFloat(v, 'f', decimals, 64) + " " + unit)
}

func (t Target) with(value float64, met bool) Target {
	t.Measured, t.Verdict = &value, Missed
	if met {
		t.Verdict = Met
	}
	return t
}

func (r *Report) targets() []Target {
	return []Target{
		r.measuredTarget(MetadataP99, "under 50 ms", "ms", func(v float64) bool { return v < 50 }),
		r.measuredTarget(WriteThroughput, "over 1 GB/s for one client", "GB/s", func(v float64) bool { return v > 1 }),
		r.measuredTarget(ReadThroughput, "over 1 GB/s for one client", "GB/s", func(v float64) bool { return v > 1 }),
		r.measuredTarget(CrossSiteLag, "under 100 ms", "ms", func(v float64) bool { return v < 100 }),
		r.measuredTarget(Violations, "none", "", func(v float64) bool { return v == 0 }),
		r.durationTarget(),
		r.costTarget(),
	}
}

// find returns the first measurement with the given name, and its suite.
func (r *Report) find(name string) (value float64, suite *Result) {
	for i, s := range r.Suites {
		if j := slices.IndexFunc(s.Measurements, func(m Measurement) bool { return m.Name == name }); j >= 0 {
			return s.Measurements[j].Value, &r.Suites[i]
		}
	}
	return 0, nil
}

// measuredTarget ignores the measurements of a suite that did not pass, except for violations.
func (r *Report) measuredTarget(name, goal, unit string, met func(float64) bool) Target {
	t := Target{Name: name, Goal: goal, Unit: unit, Verdict: NotMeasured}
	v, suite := r.find(name)
	if suite == nil {
		return t
	}
	if suite.Status != Passed && (name != Violations || met(v)) {
		t.Note = suite.Name + " did not pass"
		return t
	}
	t.Note = "suite " + suite.Name
	return t.with(v, met(v))
}

// durationTarget is met only if every suite ran at full length.
func (r *Report) durationTarget() Target {
	const limitMinutes = 4 * 60
	t := Target{Name: "duration of all suites", Goal: "under 4 hours", Unit: "min", Verdict: NotMeasured}
	minutes, ran := 0.0, 0
	for _, s := range r.Suites {
		if s.Status != NotRun {
			minutes, ran = minutes+s.Seconds/60, ran+1
		}
	}
	if (ran == len(r.Suites) && !r.Short) || minutes >= limitMinutes {
		return t.with(minutes, minutes < limitMinutes)
	}
	t.Note = fmt.Sprintf("%d of %d suites ran, in %s", ran, len(r.Suites), quantity(minutes, "min"))
	if r.Short {
		t.Note += ", in short mode"
	}
	return t
}

func (r *Report) costTarget() Target {
	t := Target{Name: "cost", Goal: fmt.Sprintf("under %d USD a day", cost.DefaultWarn), Unit: "USD a day", Verdict: NotMeasured}
	c := r.Cluster.Cost
	switch {
	case c == nil || c.Recorded.IsZero():
		t.Note = "no cost ledger"
		return t
	case len(c.Unpriced) > 0:
		t.Note = "unknown price of " + strings.Join(c.Unpriced, ", ")
		return t
	case r.Cluster.Provider == "local" && c.RatePerDay == 0:
		t.Note = "a local cluster is free"
		return t
	}
	t.Note = fmt.Sprintf("at current prices; %.2f USD so far today", c.Today)
	daily := max(c.RatePerDay, c.Today)
	return t.with(daily, daily < cost.DefaultWarn)
}
