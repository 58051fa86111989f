package health

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/testkit"
)

// gather returns the value of each metric, by its name and label values.
func gather(t *testing.T, c *Collector) map[string]float64 {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			name := f.GetName()[len("claudefs_cluster_"):]
			for _, l := range m.Label {
				name += " " + l.GetValue()
			}
			values[name] = m.Gauge.GetValue()
		}
	}
	return values
}

func TestMetricsOfStatus(t *testing.T) {
	status := &admin.Status{
		Health: admin.Health{State: admin.Critical, ReducedBytes: 1, DoubtfulBytes: 2, UnreadableBytes: 4,
			Failing: []string{"data-lost", "clock-skew"}, Silenced: []string{"clock-skew", "job-stalled"}},
		Nodes: []admin.Node{{ID: 1, State: "up"}, {ID: 2, State: "up", Error: "refused", MaintenanceUntilNS: 1}, {ID: 3, State: "suspect"}},
		Devices: []admin.Device{
			{Node: 1, State: "up"}, {Node: 1, State: "up", Report: &admin.DeviceReport{Failed: true}}, {Node: 2, State: "up"},
			{Node: 3, State: "out"}, {Node: 3, State: "out", Draining: true},
		},
		Jobs: []admin.Job{{Device: "3/0", Kind: "rebuild", State: "running", Done: 5, Total: 9}, {Device: "3/1", Kind: "drain", State: "done", Done: 1}},
	}
	testkit.Bubble(t, func(t *testing.T) {
		c := NewCollector(func() bool { return true }, func(context.Context) (*admin.Status, error) { return status, nil }, nil)
		go c.Run(t.Context())
		got := gather(t, c)
		for name, want := range map[string]float64{
			"health critical": 1, "health healthy": 0, "degraded_bytes": 3, "unreadable_bytes": 4, "nodes up": 1, "nodes down": 2,
			"devices up": 1, "devices down": 2, "devices out": 1, "job_done_bytes 3/0 rebuild running": 5, "job_total_bytes 3/0 rebuild running": 9,
			"check_failing ClaudeFSCheckCritical data-lost critical": 1, "check_failing ClaudeFSNodeDown node-down degraded": 0,
			"check_silenced data-lost": 0, "check_silenced clock-skew": 1, "check_silenced job-stalled": 1, "node_maintenance 2": 1,
		} {
			if value, ok := got[name]; !ok || value != want {
				t.Errorf("%s = %v (%v), want %v", name, value, ok, want)
			}
		}
		if _, ok := got["job_done_bytes 3/1 drain done"]; ok {
			t.Error("a finished job is exported")
		}
	})
}

func TestScrapesShareAndOutliveSlowStatus(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var calls uint64
		var delay time.Duration
		var failure error
		responsible := false
		c := NewCollector(func() bool { return responsible }, func(context.Context) (*admin.Status, error) {
			calls++
			if time.Sleep(delay); failure != nil {
				return nil, failure
			}
			return &admin.Status{Sessions: calls}, nil
		}, slog.New(slog.DiscardHandler))
		go c.Run(t.Context())
		expect := func(when string, want float64) {
			t.Helper()
			if got := gather(t, c)["sessions"]; got != want {
				t.Errorf("%s: got status %v, want %v", when, got, want)
			}
		}
		expect("on a follower", 0)
		responsible = true
		expect("first", 1)
		expect("at once again", 1)
		time.Sleep(reuse)
		delay = wait + time.Second
		expect("while a server hangs", 1)
		expect("when the slow status arrives", 2)
		time.Sleep(maxAge + time.Second)
		failure = errors.New("failed")
		expect("when the last status is too old", 0)
		expect("after an error", 0)
		if calls != 3 {
			t.Errorf("%d calls, want 3", calls)
		}
	})
}
