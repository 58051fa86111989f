package perf

import (
	"strings"
	"testing"
)

func TestHeadlines(t *testing.T) {
	bound := Target{Name: "x", Headline: "throughput", Op: AtLeast, Value: 1, Unit: "GB/s"}
	met, missed := Verdict{Target: bound, Measured: 2, Met: true}, Verdict{Target: bound, Measured: 0.5}
	failed, unrelated := Verdict{Target: bound, Failed: "no fio"}, Verdict{}
	beside := missed
	beside.Name, beside.Beside = "cold", true
	for want, verdicts := range map[string][]Verdict{
		"met (x 2 GB/s)":                {met, unrelated},
		"MISSED (x 0.5 GB/s, x 2 GB/s)": {missed, met},
		"MISSED (x 0.5 GB/s)":           {missed, failed},
		"not measured":                  {met, failed},

		"met (x 2 GB/s); other paths: cold 0.5 GB/s": {beside, met},
		"not measured; other paths: cold 0.5 GB/s":   {beside},
	} {
		r := GateReport{Verdicts: verdicts}
		got := r.Headlines()
		if len(got) != 3 || got[0] != "metadata p99 under 50 ms: not measured" || got[1] != "over 1 GB/s for one client: "+want {
			t.Errorf("got %q, want %q", got, want)
		}
		var page strings.Builder
		err := r.WriteHTML(&page)
		if top, _, _ := strings.Cut(page.String(), "<table"); err != nil || !strings.Contains(top, "one client: "+want) {
			t.Errorf("the page does not begin with %q; error %v", want, err)
		}
	}
	if got := (&GateReport{Verdicts: []Verdict{unrelated}}).Headlines(); got != nil {
		t.Errorf("without a headline bound: %q", got)
	}
	if err := (&Target{Headline: "speed"}).checkHeadline(); err == nil {
		t.Error("an unknown headline was accepted")
	}
}

func TestProfilesMeasureDeploymentTargets(t *testing.T) {
	want := map[string]string{"metadata": "<= 50 ms", "throughput": ">= 1 GB/s", "lag": "<= 100 ms"}
	for profile, count := range map[string]int{"ci": 3, "i4i": 2} {
		dir, err := Profile(profile)
		if err != nil {
			t.Fatal(err)
		}
		files, err := ReadTargets(dir)
		if err != nil {
			t.Fatal(err)
		}
		seen := map[string]bool{}
		for _, f := range files {
			for _, b := range f.Targets {
				if b.Headline == "" {
					continue
				}
				seen[b.Headline] = true
				if got := b.Op + " " + b.quantity(b.Value); got != want[b.Headline] {
					t.Errorf("%s is %s, want %s", b.Name, got, want[b.Headline])
				}
			}
		}
		if len(seen) != count {
			t.Errorf("%s measures %v, want %d targets", profile, seen, count)
		}
	}
}
