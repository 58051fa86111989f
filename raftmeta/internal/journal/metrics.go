package journal

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// Metrics reads the state at each scrape, so that a former leader exports no stale values.
type Metrics struct {
	leader                        func() control.Log
	entries, bytes, lag, lagBytes *prometheus.Desc
	lost                          *prometheus.Desc
}

// NewMetrics returns a collector. leader returns nil unless this node leads.
func NewMetrics(leader func() control.Log) *Metrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("claudefs_raft_journal_"+name, help, labels, nil)
	}
	return &Metrics{
		leader:   leader,
		entries:  desc("entries", "Changes in the journal. Leader only."),
		bytes:    desc("bytes", "Size of the journal in bytes. Leader only."),
		lag:      desc("consumer_behind", "Changes that a journal consumer has not acknowledged. Leader only.", "consumer"),
		lagBytes: desc("consumer_behind_bytes", "Bytes of changes that a journal consumer has not acknowledged. Leader only.", "consumer"),
		lost:     desc("consumer_lost", "1 if the journal dropped changes that a consumer needed. Leader only.", "consumer"),
	}
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.entries, m.bytes, m.lag, m.lagBytes, m.lost} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	log := m.leader()
	if log == nil {
		return
	}
	j, err := control.Read(log, fsm.ReadJournal)
	if err != nil {
		ch <- prometheus.NewInvalidMetric(m.entries, err)
		return
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(m.entries, float64(j.Entries))
	gauge(m.bytes, float64(j.Bytes))
	for _, c := range j.Consumers {
		gauge(m.lag, float64(c.Behind), c.Name)
		gauge(m.lagBytes, float64(c.BehindBytes), c.Name)
		lost := 0.0
		if c.Lost {
			lost = 1
		}
		gauge(m.lost, lost, c.Name)
	}
}
