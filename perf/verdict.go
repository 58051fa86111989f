package perf

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/aclements/go-moremath/mathx"
	"github.com/aclements/go-moremath/stats"

	"github.com/claudefs/claudefs/cfs"
)

// alpha is the risk that two samples of the same are called different, as benchstat takes it.
const alpha = 0.05

// Verdict is what a gate says of one target.
type Verdict struct {
	Target
	File     string    `json:"file"`
	Bench    string    `json:"bench"`
	Measured float64   `json:"measured"` // the best attempt (of a limit, the worst), in the target's unit
	Attempts []float64 `json:"attempts"` // the medians that were measured, in order
	Samples  []float64 `json:"samples"`  // every round of all attempts: what a later gate compares with
	Met      bool      `json:"met"`      // the bound
	Failed   string    `json:"failed,omitempty"`
	// Unmeasurable says that it failed for want of something on this machine.
	Unmeasurable bool `json:"unmeasurable,omitempty"`
	// Layers are the parts that the layers below the bench have in what was measured.
	Layers Shares `json:"layers,omitempty"`
	// Layer is the one to blame for a miss, and what it has done.
	Layer string `json:"layer,omitempty"`
	// Worse is the part by which it is worse than in the baseline, less than 0 when it is better;
	// nil when it was not compared, or the difference may be chance.
	Worse *float64 `json:"worse,omitempty"`
	// TooFew says that it was to be compared, but has too few rounds, here or in the baseline.
	TooFew bool `json:"too_few,omitempty"`
}

// missed reports whether the gate has anything against it.
func (v *Verdict) missed() bool { return !v.Met || v.slower() }

// fails reports whether the target was missed and is one that fails the gate.
func (v *Verdict) fails() bool { return v.missed() && v.Kind != KindReport }

// unsteady returns a text such as "in 1 of 3 attempts" if the bound was met, but not in every
// attempt. Otherwise it returns "".
func (v *Verdict) unsteady() string {
	met := 0
	for _, got := range v.Attempts {
		if v.met(got) {
			met++
		}
	}
	if v.missed() || met == len(v.Attempts) {
		return ""
	}
	return fmt.Sprintf("in %d of %d attempts", met, len(v.Attempts))
}

// slower reports whether it is worse than the baseline by more than is allowed.
func (v *Verdict) slower() bool { return v.Worse != nil && *v.Worse > v.Change }

// take adds an attempt.
func (v *Verdict) take(r *Report, baseline *Verdict) error {
	samples, err := v.samples(r)
	if err != nil {
		return err
	}
	got, _ := Median(samples)
	v.Attempts, v.Samples = append(v.Attempts, got), append(v.Samples, samples...)
	v.Measured = v.decisive(v.Attempts)
	v.Met = v.met(v.Measured)
	row, _ := r.find(v.Of)
	v.Layers = row.Layers[v.resource()]
	v.judge(baseline)
	return nil
}

// judge compares what was measured with the baseline, and blames a layer for a miss.
func (v *Verdict) judge(baseline *Verdict) {
	v.compare(baseline)
	v.Layer = ""
	if v.missed() {
		v.Layer = v.blame(baseline)
	}
}

// resource is what a layer that uses too much of it makes the target miss.
func (t *Target) resource() Resource {
	if t.Metric == AllocsPerOp {
		return LayerAllocs
	}
	return LayerTime
}

// compare holds all samples against those of the baseline, by the test that benchstat uses.
func (v *Verdict) compare(baseline *Verdict) {
	v.Worse, v.TooFew = nil, false
	if baseline == nil || v.Change == 0 {
		return
	}
	if v.TooFew = leastP(len(baseline.Samples), len(v.Samples)) >= alpha; v.TooFew {
		return
	}
	// Its error is that all are equal: then nothing has changed.
	test, err := stats.MannWhitneyUTest(baseline.Samples, v.Samples, stats.LocationDiffers)
	if err != nil || test.P >= alpha {
		return
	}
	before, _ := Median(baseline.Samples)
	now, _ := Median(v.Samples)
	if before == 0 {
		return
	}
	worse := now/before - 1
	if v.Op == AtLeast {
		worse = -worse
	}
	v.Worse = &worse
}

// leastP is the least that the test can say of so many samples: when each of one side is less than all of the other.
func leastP(n, m int) float64 { return 2 / mathx.Choose(n+m, n) }

// cost turns a number into one that is less when it is better.
func (t *Target) cost(v float64) float64 {
	if t.Op == AtLeast {
		return 1 / v
	}
	return v
}

// blame is the layer that takes more than in the baseline; without one, that takes the most.
func (v *Verdict) blame(baseline *Verdict) string {
	if len(v.Layers) == 0 {
		return benchTable[v.Bench].layer
	}
	before, scale := Shares(nil), 1.0
	if baseline != nil && len(baseline.Layers) > 0 && baseline.Measured > 0 && v.Measured > 0 {
		before, scale = baseline.Layers, v.cost(v.Measured)/v.cost(baseline.Measured)
	}
	worst, most := "", 0.0
	for _, layer := range sortedKeys(v.Layers) {
		if more := v.Layers[layer]*scale - before[layer]; worst == "" || more > most {
			worst, most = layer, more
		}
	}
	text := fmt.Sprintf("%s, %.0f %% of the %s", worst, 100*v.Layers[worst], v.resource())
	if before != nil {
		text += fmt.Sprintf(" (baseline: %.0f %%)", 100*before[worst])
	}
	return text
}

// text is the verdict in words.
func (v *Verdict) text() string {
	text := strings.TrimSpace("met " + v.unsteady())
	switch {
	case v.Unmeasurable && v.Optional:
		return "skipped"
	case v.Unmeasurable:
		return "NOT MEASURED"
	case v.Failed != "":
		return "FAILED"
	case v.fails():
		text = "MISSED"
	case v.missed():
		text = "missed, reported only"
	}
	switch {
	case v.TooFew:
		return text + ", not compared: too few rounds"
	case v.Worse == nil:
		return text
	case *v.Worse < 0:
		return fmt.Sprintf("%s, %.0f %% better than the baseline", text, -100**v.Worse)
	}
	return fmt.Sprintf("%s, %.0f %% worse than the baseline", text, 100**v.Worse)
}

// Table is the verdicts as rows of cells, titles first.
func (r *GateReport) Table() [][]string {
	table := [][]string{{"target", "want", "measured", "verdict", "layer", "attempts", "what"}}
	for i := range r.Verdicts {
		v := &r.Verdicts[i]
		row := v.reportRow()
		table = append(table, []string{row.Name, row.Goal, row.Measured, v.text(), orDash(v.Layer), attemptsText(v.Attempts), v.What})
	}
	return table
}

// quantity is a number with its unit.
func (t *Target) quantity(v float64) string { return strings.TrimSpace(short(v) + " " + t.Unit) }

// attemptsText is how often a bench ran, and what it gave when it was more than once.
func attemptsText(attempts []float64) string {
	text := strconv.Itoa(len(attempts))
	if len(attempts) <= 1 {
		return text
	}
	for i, v := range attempts {
		text += []string{": ", ", "}[min(i, 1)] + short(v)
	}
	return text
}

// short is a number with the digits that a reader needs.
func short(v float64) string { return strconv.FormatFloat(v, 'g', 4, 64) }

// Baseline is what gates have measured before, by target.
type Baseline map[string]*Verdict

// of is what is known of a target: one without samples when it is new, nil without a baseline.
func (b Baseline) of(target string) *Verdict {
	if v, ok := b[target]; ok || b == nil {
		return v
	}
	return &Verdict{}
}

// Judge gives the verdicts on what gates have recorded, against the targets as they are now
// and a baseline: all runs together count, and of their rounds the median. A limit must hold in
// each run.
func (b Baseline) Judge(name string, files []*TargetFile, baseline Baseline) *GateReport {
	rep := &GateReport{Profile: name, Machine: thisMachine()}
	for _, f := range files {
		for _, t := range f.Targets {
			v := Verdict{Target: t, File: f.Path, Bench: f.Bench}
			switch old, ok := b[t.Name]; {
			case ok && old.Failed != "":
				v.Failed, v.Unmeasurable = old.Failed, old.Unmeasurable
			case !ok || len(old.Samples) == 0:
				v.Failed = "no recorded results for " + t.Name
			default:
				v.Attempts, v.Samples, v.Layers = old.Attempts, old.Samples, old.Layers
				v.Measured, _ = Median(v.Samples)
				if v.Kind == KindLimit && len(v.Attempts) > 0 {
					v.Measured = v.decisive(v.Attempts)
				}
				v.Met = v.met(v.Measured)
				v.judge(baseline.of(t.Name))
			}
			rep.Verdicts = append(rep.Verdicts, v)
		}
	}
	return rep
}

// ReadBaseline joins documents that gates have written: what failed in one has failed. Corrupt when
// one is none.
func ReadBaseline(docs ...[]byte) (Baseline, error) {
	b := Baseline{}
	for _, doc := range docs {
		var rep GateReport
		if err := json.Unmarshal(doc, &rep); err != nil {
			return nil, cfs.Errorf("read a baseline", cfs.Corrupt, "%w", err)
		}
		for i := range rep.Verdicts {
			v := &rep.Verdicts[i]
			one, ok := b[v.Name]
			if !ok {
				b[v.Name] = v
				continue
			}
			one.Samples, one.Attempts = slices.Concat(one.Samples, v.Samples), slices.Concat(one.Attempts, v.Attempts)
			one.Measured, _ = Median(one.Samples)
			if v.Failed != "" && (one.Failed == "" || one.Unmeasurable) {
				one.Failed, one.Unmeasurable = v.Failed, v.Unmeasurable
			}
		}
	}
	if len(b) == 0 {
		return nil, cfs.Errorf("read a baseline", cfs.Corrupt, "the file contains no gate results")
	}
	return b, nil
}
