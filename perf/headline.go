package perf

import (
	"fmt"
	"slices"
	"strings"
)

// deploymentTargets are the deployment guide's targets for speed. Target.Headline refers to a key.
var deploymentTargets = []deploymentTarget{
	{"metadata", "metadata p99 under 50 ms"},
	{"throughput", "over 1 GB/s for one client"},
	{"lag", "lag between sites under 100 ms"},
}

type deploymentTarget struct{ key, text string }

func (t *Target) checkHeadline() error {
	var keys []string
	for _, d := range deploymentTargets {
		keys = append(keys, d.key)
	}
	if t.Headline != "" && !slices.Contains(keys, t.Headline) {
		return fmt.Errorf("headline: %s: invalid value %q: want one of %s", t.Name, t.Headline, strings.Join(keys, ", "))
	}
	if t.Beside && t.Headline == "" {
		return fmt.Errorf("beside: %s: requires a headline", t.Name)
	}
	return nil
}

// Headlines returns a line for each deployment target that says whether it was met, with the
// figures. It returns nil if the run has no bound that measures any of them.
func (r *GateReport) Headlines() []string {
	if !slices.ContainsFunc(r.Verdicts, func(v Verdict) bool { return v.Headline != "" }) {
		return nil
	}
	var lines []string
	for _, d := range deploymentTargets {
		lines = append(lines, d.text+": "+d.outcome(r.Verdicts))
	}
	return lines
}

// outcome judges the target, which is met only if all its bounds were measured and met. Bounds with
// Beside only add their figures.
func (d deploymentTarget) outcome(verdicts []Verdict) string {
	var figures, beside []string
	var missed, incomplete bool
	for i := range verdicts {
		switch v := &verdicts[i]; {
		case v.Headline != d.key:
		case v.Failed != "":
			incomplete = incomplete || !v.Beside
		case v.Beside:
			beside = append(beside, v.figure())
		default:
			missed = missed || !v.Met
			figures = append(figures, v.figure())
		}
	}
	text := "met (" + strings.Join(figures, ", ") + ")"
	switch {
	case missed:
		text = "MISSED (" + strings.Join(figures, ", ") + ")"
	case incomplete || figures == nil:
		text = "not measured"
	}
	if beside != nil {
		text += "; other paths: " + strings.Join(beside, ", ")
	}
	return text
}

func (v *Verdict) figure() string {
	return strings.TrimSpace(v.Name + " " + v.quantity(v.Measured) + " " + v.unsteady())
}
