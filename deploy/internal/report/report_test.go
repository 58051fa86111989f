package report

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/cost"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

func measured(status Status, name string, value float64) []Result {
	return []Result{{Name: "s", Status: status, Measurements: []Measurement{{Name: name, Value: value}}}}
}

func spending(provider string, s cost.Summary) Cluster {
	s.Recorded = time.Unix(1, 0)
	return Cluster{Provider: provider, Cost: &s}
}

func TestTargets(t *testing.T) {
	const duration = "duration of all suites"
	for i, c := range []struct {
		report Report
		target string
		want   string
	}{
		{Report{}, MetadataP99, "- not measured"},
		{Report{Suites: measured(Passed, MetadataP99, 49.9)}, MetadataP99, "49.9 ms met"},
		{Report{Suites: measured(Passed, MetadataP99, 50)}, MetadataP99, "50 ms missed"},
		{Report{Suites: measured(Failed, MetadataP99, 1)}, MetadataP99, "- not measured"},
		{Report{Suites: measured(Passed, WriteThroughput, 0.06641)}, WriteThroughput, "0.0664 GB/s missed"},
		{Report{Suites: measured(Passed, ReadThroughput, 1.01)}, ReadThroughput, "1.01 GB/s met"},
		{Report{Suites: measured(Passed, CrossSiteLag, 1234.56)}, CrossSiteLag, "1235 ms missed"},
		{Report{Suites: measured(Passed, Violations, 0)}, Violations, "0 met"},
		{Report{Suites: measured(Failed, Violations, 0)}, Violations, "- not measured"},
		{Report{Suites: measured(Failed, Violations, 2)}, Violations, "2 missed"},
		{Report{Suites: []Result{{Status: Passed, Seconds: 90}}}, duration, "1.50 min met"},
		{Report{Suites: []Result{{Status: Passed, Seconds: 90}}, Short: true}, duration, "- not measured"},
		{Report{Suites: []Result{{Status: Passed, Seconds: 90}, {Status: NotRun}}}, duration, "- not measured"},
		{Report{Suites: []Result{{Status: Passed, Seconds: 15000}, {Status: NotRun}}}, duration, "250 min missed"},
		{Report{}, "cost", "- not measured"},
		{Report{Cluster: spending("local", cost.Summary{})}, "cost", "- not measured"},
		{Report{Cluster: spending("aws", cost.Summary{RatePerDay: 25, Today: 1})}, "cost", "25 USD a day met"},
		{Report{Cluster: spending("aws", cost.Summary{RatePerDay: 9, Today: 30})}, "cost", "30 USD a day missed"},
		{Report{Cluster: spending("aws", cost.Summary{RatePerDay: 9, Unpriced: []string{"x"}})}, "cost", "- not measured"},
	} {
		got := ""
		for _, target := range c.report.targets() {
			if target.Name == c.target {
				got = target.Value() + " " + string(target.Verdict)
			}
		}
		if got != c.want {
			t.Errorf("case %d, %s: got %q, want %q", i, c.target, got, c.want)
		}
	}
}

func TestHostileTextStaysText(t *testing.T) {
	const text = "//x\"'><script src=x>%s</pre>\x1b[2J\u202e"
	dir := t.TempDir()
	r := Report{
		Cluster: Cluster{Name: text, Provider: text, Version: text, Topology: &topology.Topology{Nodes: []topology.Node{{Name: text}}}},
		Suites: []Result{{
			Name: text, Status: Failed, Summary: text, LogTail: text + "\n" + text, Artifacts: []string{text},
			Checks: []Check{{text, Status(text), text}}, Measurements: []Measurement{{text, 1, text}},
		}},
		Problems: []string{text},
	}
	if err := r.Write(dir); err != nil {
		t.Fatal(err)
	}
	page, _ := os.ReadFile(filepath.Join(dir, HTMLFile))
	data, _ := os.ReadFile(filepath.Join(dir, JSONFile))
	if bad := regexp.MustCompile("<script|%!|href=\"[^.]|url\\(|\x1b|\u202e").Find(append(page, data...)); bad != nil {
		t.Errorf("the files contain %q", bad)
	}
	if n := strings.Count(string(page), "&lt;script src=x&gt;%s&lt;/pre&gt;"); n != 17 {
		t.Errorf("the page shows the text %d times, want 17", n)
	}
	var decoded Report
	if err := json.Unmarshal(data, &decoded); err != nil || decoded.Status != Failed || decoded.Suites[0].Summary != text || len(decoded.Targets) != 7 {
		t.Errorf("decoded %+v, %v", decoded, err)
	}
}

func TestLimits(t *testing.T) {
	phase, err := topology.Phase(2)
	if err != nil {
		t.Fatal(err)
	}
	limits := slices.Concat(
		NetworkLimits(phase, map[string]float64{"c7a.xlarge": 1.562, "i4i.2xlarge": 4.687, "t3.medium": 0.256}),
		NetworkLimits(phase, map[string]float64{"c7a.xlarge": 25, "i4i.2xlarge": 4.687}),
		[]Limit{CostLimit(35), CostLimit(25)})
	want := []string{
		"no at most 0.130 GB/s after a burst: client-fuse", "no at most 0.195", "no at most 0.032 GB/s after a burst: conduit-1",
		"yes at most 1.172 GB/s after a burst: storage-a-1", "yes at most 1.758", "unknown", "no 35.00", "yes 25.00",
	}
	if !slices.EqualFunc(limits, want, func(l Limit, prefix string) bool { return strings.HasPrefix(l.Possible+" "+l.Detail, prefix) }) {
		t.Errorf("got %q, want %q", limits, want)
	}
}
