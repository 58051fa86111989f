package smb

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perf"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestSMBBench(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if harness.InChild(t) {
		return
	}
	rep, err := perf.BenchSMB(t.Context(), perf.SMBConfig{
		Cfs: harness.Binary(t), Module: harness.SMBModule(t), Dir: harness.TempDir(t),
		FileBytes: 16 << 20, Depth: 4, Files: 100, Runtime: perf.Duration(20 * time.Millisecond), Rounds: 1,
	})
	must(t, err)
	const moduleRows, plainRows = 8, 7
	if len(rep.Rows) != moduleRows+plainRows {
		t.Errorf("%d rows, want %d", len(rep.Rows), moduleRows+plainRows)
	}
	for _, row := range rep.Rows {
		m := row.Median
		if m[perf.BytesPerSecond]+m[perf.Seconds]+m[perf.P50] <= 0 {
			t.Errorf("%v has no result: %v", row.Labels, m)
		}
		if grown, ok := m[perf.LiveBytes]; row.Labels["op"] == "clone" && (!ok || grown > 0) {
			t.Errorf("the clone takes space: %v", m)
		}
	}
}
