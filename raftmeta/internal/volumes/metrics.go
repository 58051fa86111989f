package volumes

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// Metrics collects the usage of volumes from the leader's state. It has no label for a
// volume's path, because the metrics port may be open to everyone.
type Metrics struct {
	leader                                            func() control.Log
	bytes, inodes, quotaBytes, quotaInodes, snapshots *prometheus.Desc
	scheduleFailures                                  prometheus.Counter
}

// NewMetrics returns a collector. leader returns nil unless this node leads.
func NewMetrics(leader func() control.Log) *Metrics {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("claudefs_volume_"+name, help+" Leader only.", []string{"volume"}, nil)
	}
	return &Metrics{
		leader:      leader,
		bytes:       desc("used_bytes", "File data in a volume and its nested volumes."),
		inodes:      desc("used_inodes", "Inodes in a volume and its nested volumes."),
		quotaBytes:  desc("quota_bytes", "A volume's byte quota; absent if it has none."),
		quotaInodes: desc("quota_inodes", "A volume's inode quota; absent if it has none."),
		snapshots:   desc("snapshots", "Snapshots of a volume's directories."),
		scheduleFailures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "claudefs_snapshot_schedule_failures_total", Help: "Runs of the snapshot schedules that failed to take or delete a snapshot."}),
	}
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.bytes, m.inodes, m.quotaBytes, m.quotaInodes, m.snapshots} {
		ch <- d
	}
	m.scheduleFailures.Describe(ch)
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	m.scheduleFailures.Collect(ch)
	log := m.leader()
	if log == nil {
		return
	}
	volumes, err := List(log)
	if err != nil {
		ch <- prometheus.NewInvalidMetric(m.bytes, err)
		return
	}
	for _, v := range volumes {
		gauge := func(d *prometheus.Desc, value uint64) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), strconv.FormatUint(uint64(v.ID), 10))
		}
		gauge(m.bytes, v.Bytes)
		gauge(m.inodes, v.Inodes)
		gauge(m.snapshots, uint64(v.Snapshots))
		if v.Quota.Bytes != 0 {
			gauge(m.quotaBytes, v.Quota.Bytes)
		}
		if v.Quota.Inodes != 0 {
			gauge(m.quotaInodes, v.Quota.Inodes)
		}
	}
}
