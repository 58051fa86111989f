package test

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/perf"
)

func TestNFSBench(t *testing.T) {
	if beside(t) {
		return
	}
	rep, err := perf.BenchNFS(t.Context(), perf.NFSConfig{
		Cfs: binary, Dir: newDir(t), FileBytes: 16 << 20, Depth: 4, Runtime: perf.Duration(20 * time.Millisecond), Rounds: 1,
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
