package perf

import (
	"os"
	"slices"
	"testing"
)

func TestEveryCeilingRatioHasAFloorAndATarget(t *testing.T) {
	text, err := os.ReadFile("targets/ci/ceiling.json")
	if err != nil {
		t.Fatal(err)
	}
	f, err := parseTargets("ceiling.json", text)
	if err != nil {
		t.Fatal(err)
	}
	rep := newReport("ceiling", "")
	(&ceilingBench{cfg: f.plan.(*CeilingConfig)}).turns(rep)
	for _, target := range f.Targets {
		if _, err := target.row(rep, target.Of); err != nil {
			t.Error(err)
		}
	}
	for _, row := range rep.Rows {
		for _, kind := range []string{KindHard, KindReport} {
			if row.base != nil && !slices.ContainsFunc(f.Targets, func(b Target) bool {
				return b.Kind == kind && b.Of.String() == row.Labels.String() && b.Over.String() == row.base.Labels.String()
			}) {
				t.Errorf("%s has no bound of kind %s on its ratio to %s", row.Labels, kind, row.base.Labels)
			}
		}
	}
}
