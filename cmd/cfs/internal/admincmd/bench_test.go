package admincmd

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cmd/cfs/internal/bench"
)

func TestPrintBench(t *testing.T) {
	var out strings.Builder
	err := printBench(&out, &bench.Result{Outliers: []string{"drive 1/0"}, Limit: "drive 1/0", LimitBytesPerSecond: 2 << 20, Rows: []*bench.Row{
		{Kind: bench.Drive, Name: "drive 1/0", Detail: "/dev/\x1b[2J", BytesPerSecond: 1 << 20, Outlier: true},
		{Kind: bench.Drive, Name: "drive 1/1", Error: "silent"},
		{Kind: bench.Sync, Name: "disk", LatencyNS: 250e3},
		{Kind: bench.Path, Name: "hidden"},
	}})
	got := strings.Join(strings.Fields(out.String()), " ")
	if err != nil || strings.Contains(got, "\x1b") || strings.Contains(got, "hidden") {
		t.Errorf("got %q, error %v", got, err)
	}
	for _, want := range []string{"drive 1/0 1.0 MiB/s SLOW", "drive 1/1 - FAILED silent", "0.25 ms/sync", "outliers: drive 1/0 limit: drive 1/0, at about 2.0 MiB/s"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
}

func TestPrintBenchGivesNoVerdictOnEmptyDrives(t *testing.T) {
	var out strings.Builder
	err := printBench(&out, &bench.Result{Unjudged: []string{"drive 1/0"}, Rows: []*bench.Row{{Kind: bench.Drive, Name: "drive 1/0", Empty: true}}})
	if got := out.String(); err != nil || !strings.Contains(got, "UNKNOWN") || !strings.Contains(got, "outliers: unknown") {
		t.Errorf("got %q, error %v", got, err)
	}
}
