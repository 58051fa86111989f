package perf

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

// logReport is a report of puts, in which the device has a part of the time.
func logReport(device float64, rates ...float64) *Report {
	rep := newReport("log", "")
	row := rep.row(Labels{"engine": "log"}, nil)
	for _, rate := range rates {
		row.Rounds = append(row.Rounds, Values{IOPS: rate, AllocsPerOp: 3})
	}
	row.spend(spending{LayerTime: {"device": 1, "nvme": 1}}, spending{
		LayerTime:   {"device": 1 + device, "nvme": 2 - device, "gone": 0},
		LayerAllocs: {"wire": 90, "nvme": 10},
	})
	return rep.finish()
}

func TestBlame(t *testing.T) {
	rate := Target{Name: "rate", Metric: IOPS, Of: Labels{"engine": "log"}, Op: AtLeast, Value: 100, Kind: KindHard, Change: 0.2}
	allocs := Target{Name: "allocs", Metric: AllocsPerOp, Of: Labels{"engine": "log"}, Op: AtMost, Value: 2, Kind: KindHard}
	// A device that had most of the time before, too, is not what has changed.
	before := &Verdict{Target: rate, Measured: 100, Samples: []float64{99, 100, 100.5, 101, 102}, Layers: Shares{"device": 0.8, "nvme": 0.2}}
	for _, c := range []struct {
		what   string
		target Target
		rep    *Report
		before *Verdict
		layer  string
	}{
		{"most of the time", rate, logReport(0.9, 50), nil, "device, 90 % of the time"},
		{"less than half of it", rate, logReport(0.3, 50), nil, "nvme, 70 % of the time"},
		{"allocations", allocs, logReport(0.9, 50), nil, "wire, 90 % of the allocations"},
		{"more than before", rate, logReport(0.6, 50), before, "nvme, 40 % of the time (baseline: 20 %)"},
		{"all is well", rate, logReport(0.9, 100), nil, ""},
	} {
		v := Verdict{Target: c.target, Bench: "log"}
		if err := v.take(c.rep, c.before); err != nil || v.Layer != c.layer {
			t.Errorf("%s: %q, %v", c.what, v.Layer, err)
		}
	}
	v := Verdict{Target: Target{Metric: IOPS, Of: Labels{"engine": "native"}, Op: AtLeast, Value: 10}, Bench: "io"}
	if err := v.take(rateOf(9, 1), nil); err != nil || v.Layer != "iopath" {
		t.Errorf("one layer alone: %q, %v", v.Layer, err)
	}
}

func TestCompareWithBaseline(t *testing.T) {
	target := Target{Name: "rate", Metric: IOPS, Of: Labels{"engine": "log"}, Op: AtLeast, Value: 1, Kind: KindHard, Change: 0.2}
	before := &Verdict{Target: target, Measured: 100, Samples: []float64{98, 99, 100, 101, 102}}
	for _, c := range []struct {
		what  string
		rates []float64
		text  string
	}{
		{"the same", []float64{97, 99.5, 100.5, 101.5, 103}, "met"},
		{"a single round says nothing", []float64{10}, "met, not compared: too few rounds"},
		{"nor do two", []float64{10, 11}, "met, not compared: too few rounds"},
		{"three do", []float64{10, 11, 12}, "MISSED, 89 % worse than the baseline"},
		{"within what is allowed", []float64{79, 80.5, 81, 81.5, 82}, "met, 19 % worse than the baseline"},
		{"more than that", []float64{48, 49, 50, 51, 52}, "MISSED, 50 % worse than the baseline"},
		{"better", []float64{196, 198, 200, 202, 204}, "met, 100 % better than the baseline"},
	} {
		v := Verdict{Target: target, Bench: "log"}
		if err := v.take(logReport(0.5, c.rates...), before); err != nil || v.text() != c.text {
			t.Errorf("%s: %q, %v", c.what, v.text(), err)
		}
		if missed := len((&GateReport{Verdicts: []Verdict{v}}).Missed()) > 0; missed != strings.HasPrefix(c.text, "MISSED") {
			t.Errorf("%s: missed %t", c.what, missed)
		}
	}
}

// A target that the baseline does not have, or has without samples, is not one that is as it was.
func TestCompareWithNothing(t *testing.T) {
	v := Verdict{Target: Target{Name: "rate", Change: 0.2}, Samples: []float64{1, 2, 3, 4, 5}}
	for _, c := range []struct {
		baseline Baseline
		tooFew   bool
	}{{nil, false}, {Baseline{"other": {}}, true}, {Baseline{"rate": {Measured: 9}}, true}} {
		if v.compare(c.baseline.of("rate")); v.TooFew != c.tooFew || v.Worse != nil {
			t.Errorf("%v: %+v", c.baseline, v)
		}
	}
}

func TestReadBaseline(t *testing.T) {
	doc := func(samples ...float64) []byte {
		text, err := json.Marshal(GateReport{Verdicts: []Verdict{{Target: Target{Name: "a"}, Samples: samples}, {Target: Target{Name: "b"}, Failed: "so"}}})
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	b, err := ReadBaseline(doc(1, 2), doc(6))
	if err != nil || len(b) != 2 || len(b["a"].Samples) != 3 || b["a"].Measured != 2 || b["b"].Failed != "so" {
		t.Errorf("%+v, %v", b, err)
	}
	for _, bad := range []string{"", "{}", "[]", `{"verdicts": 7}`} {
		if b, err := ReadBaseline([]byte(bad)); cfs.KindOf(err) != cfs.Corrupt {
			t.Errorf("%q: %v, %v", bad, b, err)
		}
	}
}

func TestJudgeRecorded(t *testing.T) {
	f, err := parseTargets("some.json", []byte(strings.Replace(ioTargets, `"kind": "hard"`, `"kind": "hard", "change": 0.1`, 1)))
	if err != nil {
		t.Fatal(err)
	}
	of := func(samples ...float64) Baseline { return Baseline{"rate": {Samples: samples}} }
	rep := of(50, 51, 52, 53, 54).Judge("some", []*TargetFile{f}, of(100, 101, 102, 103, 104))
	if v := rep.Verdicts[0]; v.Measured != 52 || !v.Met || !v.slower() || v.Layer != "iopath" {
		t.Errorf("half of the rate: %+v", v)
	}
	if missed := rep.Missed(); len(missed) != 2 || !strings.Contains(rep.Verdicts[1].Failed, "latency") {
		t.Errorf("missed %v: one is slower, of the other nothing is recorded", missed)
	}
}

// A bench that fails in one of several runs has failed, whatever the others gave.
func TestJudgeFailedOnce(t *testing.T) {
	f, err := parseTargets("some.json", []byte(ioTargets))
	if err != nil {
		t.Fatal(err)
	}
	const good, broken, lacking = `{"name": "rate", "samples": [5]}`, `{"name": "rate", "failed": "broken"}`,
		`{"name": "rate", "failed": "no fio", "unmeasurable": true}`
	for _, c := range []struct {
		runs                       []string
		missed, unmeasured, failed string
	}{
		{[]string{good, good}, "latency", "", ""},
		{[]string{good, broken, good}, "rate latency", "", "broken"},
		{[]string{broken, good}, "rate latency", "", "broken"},
		{[]string{lacking, broken, lacking}, "rate latency", "", "broken"},
		{[]string{good, lacking}, "latency", "rate", "no fio"},
		{[]string{`{"name": "rate"}`}, "rate latency", "", "no recorded results for rate"},
	} {
		var docs [][]byte
		for _, run := range c.runs {
			docs = append(docs, []byte(`{"verdicts": [`+run+`]}`))
		}
		b, err := ReadBaseline(docs...)
		if err != nil {
			t.Fatal(err)
		}
		rep := b.Judge("some", []*TargetFile{f}, nil)
		if missed, without := strings.Join(rep.Missed(), " "), strings.Join(rep.Unmeasured(), " "); missed != c.missed || without != c.unmeasured || rep.Verdicts[0].Failed != c.failed {
			t.Errorf("%v: missed %q, not measured %q, %q", c.runs, missed, without, rep.Verdicts[0].Failed)
		}
	}
}

// What the machine lacks is no miss, but it is told.
func TestUnmeasured(t *testing.T) {
	testkit.NeedIOURing(t)
	f, err := parseTargets("some.json", []byte(strings.ReplaceAll(ioTargets, `["native"]`, `["native", "fio"]`)))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", t.TempDir())
	dir := t.TempDir()
	rep, err := RunGate(t.Context(), GateConfig{Files: []*TargetFile{f}, Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	if len(rep.Missed()) != 0 || len(rep.Unmeasured()) != 2 || rep.Table()[1][3] != "NOT MEASURED" || !strings.Contains(rep.Verdicts[0].Failed, "fio") {
		t.Errorf("%+v", rep.Verdicts)
	}
	var page strings.Builder
	if err := rep.WriteHTML(&page); err != nil || strings.Contains(page.String(), "all met") || !strings.Contains(page.String(), "none failed, 2 not measured</h1>") {
		t.Errorf("the page does not say it: %v", err)
	}
	if names, err := os.ReadDir(dir); err != nil || len(names) != 0 {
		t.Errorf("left behind: %v, %v", names, err)
	}
}

func TestPackageOf(t *testing.T) {
	// Enough for the profile, which looks at one of many.
	before := allocations()["perf"]
	var keep [][]byte
	for range 64 {
		keep = append(keep, make([]byte, 1<<20))
	}
	if more := allocations()["perf"] - before; more < 32 || len(keep) != 64 {
		t.Errorf("%.0f of 64 allocations are this package's", more)
	}
}
