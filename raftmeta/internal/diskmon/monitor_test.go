package diskmon

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func TestStateFollowsFreeSpace(t *testing.T) {
	const reserve = 16 << 10
	var m *Monitor
	var available uint64
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "test"})
	m = New(Config{
		Dir: t.TempDir(), FreeGauge: gauge, FullGauge: gauge, Logger: slog.New(slog.DiscardHandler),
		FreeSpace: func(string) (uint64, uint64, error) { return available - m.reserve.bytes, reserve * reserveShare, nil },
	})
	for _, step := range []struct {
		available uint64
		want      State
	}{{2 * reserve, OK}, {2*reserve - 1, Full}, {2 * reserve, Full}, {0, Exhausted}, {reserve / 8, Exhausted}, {3 * reserve, OK}} {
		available = step.available
		m.Measure()
		_, err := os.Stat(filepath.Join(m.cfg.Dir, reserveName))
		if m.State() != step.want || (err == nil) != (step.want == OK) {
			t.Errorf("%d bytes: state %d, want %d; reserve file: %v", available, m.State(), step.want, err)
		}
	}
}

func TestOnlyConsecutiveSlowSyncsCount(t *testing.T) {
	m := New(Config{SlowSync: time.Second})
	for i, seconds := range []time.Duration{1, 1, 0, 1, 1, 1, 1} {
		if m.ObserveSync(seconds * time.Second); m.TakeSlow() != (i == 5) {
			t.Errorf("TakeSlow is wrong after sync %d", i)
		}
	}
}
