package nfs

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/perf"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestNFSBench(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if harness.InChild(t) {
		return
	}
	rep, err := perf.BenchNFS(t.Context(), perf.NFSConfig{
		Cfs: harness.Binary(t), Dir: harness.TempDir(t), FileBytes: 16 << 20, Depth: 4, Runtime: perf.Duration(20 * time.Millisecond), Rounds: 1,
	})
	must(t, err)
	const gatewayRows, sdkRows = 5, 2
	if len(rep.Rows) != gatewayRows+sdkRows {
		t.Errorf("%d rows, want %d", len(rep.Rows), gatewayRows+sdkRows)
	}
	for _, row := range rep.Rows {
		if row.Median[perf.IOPS]+row.Median[perf.BytesPerSecond] <= 0 {
			t.Errorf("%v has no rate: %v", row.Labels, row.Median)
		}
	}
}
