package perf

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestEveryCountHasALimit(t *testing.T) {
	text, err := os.ReadFile("targets/ci/counts.json")
	if err != nil {
		t.Fatal(err)
	}
	f, err := parseTargets("counts.json", text)
	if err != nil {
		t.Fatal(err)
	}
	has := func(op, workload string, m Metric) bool {
		return slices.ContainsFunc(f.Targets, func(l Target) bool {
			return l.Kind == KindLimit && l.Op == op && l.Metric == m && (workload == "" || l.Of["op"] == workload)
		})
	}
	for _, c := range slices.Concat(mountCounters, serverCounters) {
		for _, w := range countWorkloads {
			if !has(AtMost, w.name, c.metric) {
				t.Errorf("%s of %s has no upper limit", c.metric, w.name)
			}
		}
		if !has(AtLeast, "", c.metric) {
			t.Errorf("%s has no lower limit: a stuck counter would pass", c.metric)
		}
	}
}

func TestMissingCounterIsAnError(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "claudefs_fuse_requests_total 7\n")
	}))
	defer srv.Close()
	s := counterSource{addrs: []string{srv.Listener.Addr().String()}, terms: mountCounters}
	if _, err := s.read(t.Context()); cfs.KindOf(err) != cfs.NotFound || !strings.Contains(err.Error(), "allocations") {
		t.Errorf("got %v, want NotFound for the allocations", err)
	}
}

func TestBackgroundIsSubtracted(t *testing.T) {
	// The background is 100 per read and 10 per second.
	at := func(seconds int64, total float64) counterReading {
		return counterReading{time.Unix(seconds, 0), Values{MountAllocs: total}}
	}
	var s counterSource
	s.fit(at(0, 0), at(1, 110), at(6, 260))
	for _, seconds := range []int64{1, 60} {
		v := Values{}
		s.perOp(v, at(0, 500), at(seconds, 500+100+10*float64(seconds)+3*50), 50)
		if math.Abs(v[MountAllocs]-3) > 1e-9 {
			t.Errorf("in %d s: %g per operation, want 3", seconds, v[MountAllocs])
		}
	}
}

func TestLimitsAndSummary(t *testing.T) {
	row := Labels{"engine": "native"}
	f := &TargetFile{Targets: []Target{
		{Name: "count", Metric: P99, Of: row, Op: AtMost, Value: 5, Kind: KindLimit},
		{Name: "floor", Metric: IOPS, Of: row, Op: AtLeast, Value: 10, Kind: KindHard},
		{Name: "goal", Metric: IOPS, Of: row, Op: AtLeast, Value: 20, Kind: KindReport},
	}}
	for _, c := range []struct {
		attempts [][2]float64 // rate and count
		failed   []string
		lines    int
		summary  string
	}{
		{[][2]float64{{20, 5}}, nil, 0, "all bounds met"},
		{[][2]float64{{10, 5}}, nil, 1, "targets missed: goal"},
		{[][2]float64{{10, 6}}, []string{"count"}, 2, "limits missed: count (6, want <= 5); targets missed: goal"},
		{[][2]float64{{9, 5}, {8, 5}, {7, 5}}, []string{"floor"}, 2, "floors missed: floor (9, want >= 10); targets missed: goal"},
		// The retry of a floor does not rescue a limit.
		{[][2]float64{{9, 6}, {20, 1}}, []string{"count"}, 1,
			"limits missed: count (6, want <= 5); not always met: floor (in 1 of 2 attempts), goal (in 1 of 2 attempts)"},
	} {
		t.Run(fmt.Sprint(c.attempts), func(t *testing.T) {
			runs := 0
			verdicts, _, err := attempt(f, nil, func(int) (*Report, error) {
				if runs++; runs > len(c.attempts) {
					t.Fatal("too many attempts")
				}
				return rateOf(c.attempts[runs-1][0], c.attempts[runs-1][1]), nil
			})
			rep := &GateReport{Verdicts: verdicts}
			if err != nil || !slices.Equal(rep.Missed(), c.failed) || len(rep.Misses()) != c.lines || rep.Summary() != c.summary {
				t.Errorf("failed %q, lines %q, summary %q, error %v", rep.Missed(), rep.Misses(), rep.Summary(), err)
			}
		})
	}
	runs := []float64{1, 6, 1}
	recorded := Baseline{"count": {Attempts: runs, Samples: runs}}
	want := "benchmark failed: floor, goal; limits missed: count (6, want <= 5)"
	if got := recorded.Judge("", []*TargetFile{f}, nil).Summary(); got != want {
		t.Errorf("recorded runs: got %q, want %q", got, want)
	}
}
