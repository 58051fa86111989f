package driver

import (
	"log/slog"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/mountkeep"
)

func newRequestMetric(reg prometheus.Registerer) *prometheus.HistogramVec {
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "claudefs_csi_request_seconds", Help: "Duration of CSI requests, by gRPC code.", Buckets: []float64{0.01, 0.1, 1, 10, 60},
	}, []string{"method", "code"})
	reg.MustRegister(seconds)
	return seconds
}

// mountMetrics collects the state of a node's generations without the cluster's help.
type mountMetrics struct {
	dir                    string
	log                    *slog.Logger
	live, current, volumes *prometheus.Desc
}

func newMountMetrics(dir string, log *slog.Logger) mountMetrics {
	return mountMetrics{
		dir: dir, log: log,
		live:    prometheus.NewDesc("claudefs_csi_mount_live", "1 if the mount has a live session.", []string{"class", "generation"}, nil),
		current: prometheus.NewDesc("claudefs_csi_mount_current", "1 if new pods get the mount.", []string{"class", "generation"}, nil),
		volumes: prometheus.NewDesc("claudefs_csi_mount_volumes", "Volumes of pods that use the mount.", []string{"class", "generation"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (c mountMetrics) Describe(out chan<- *prometheus.Desc) {
	out <- c.live
	out <- c.current
	out <- c.volumes
}

// Collect implements prometheus.Collector.
func (c mountMetrics) Collect(out chan<- prometheus.Metric) {
	table, err := mountinfo.Read()
	if err != nil {
		c.log.Warn("cannot read the mount table", "err", err)
	}
	number := map[bool]float64{true: 1}
	for _, m := range generation.Mounts(table, c.dir) {
		labels := []string{m.Class.Name, strconv.Itoa(m.Number)}
		status, _ := mountkeep.ReadStatus(m.Dev, mountkeep.QuerySession) // A silent daemon is not live.
		current, err := m.Class.Current()
		out <- prometheus.MustNewConstMetric(c.live, prometheus.GaugeValue, number[status.Live], labels...)
		out <- prometheus.MustNewConstMetric(c.current, prometheus.GaugeValue, number[err == nil && current == m.Number], labels...)
		out <- prometheus.MustNewConstMetric(c.volumes, prometheus.GaugeValue, float64(m.Volumes), labels...)
	}
}
