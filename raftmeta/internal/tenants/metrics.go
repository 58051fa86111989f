package tenants

import (
	"cmp"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// Metrics collects the state of grants and user quotas from the leader.
type Metrics struct {
	leader                                      func() *Service
	sessions, throttled, ops, bytes, fullOwners *prometheus.Desc
}

// NewMetrics returns a collector. leader returns nil unless this node leads.
func NewMetrics(leader func() *Service) *Metrics {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("claudefs_grant_"+name, help+" Leader only.", []string{"grant"}, nil)
	}
	return &Metrics{
		leader:    leader,
		sessions:  desc("sessions", "Sessions that a grant confines."),
		throttled: desc("throttled_sessions", "Sessions that are waiting for their grant's rate limit."),
		ops:       desc("limit_ops_per_second", "A grant's limit on operations; 0 if it has none."),
		bytes:     desc("limit_bytes_per_second", "A grant's limit on bytes; 0 if it has none."),
		fullOwners: prometheus.NewDesc("claudefs_volume_owners_near_quota",
			"Users and groups that have used 90 % of a quota in a volume. Leader only.", []string{"volume"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.sessions, m.throttled, m.ops, m.bytes, m.fullOwners} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	s := m.leader()
	if s == nil {
		return
	}
	gauge := func(d *prometheus.Desc, value float64, label string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, label)
	}
	r, rulesErr := s.rules()
	full, ownersErr := s.fullOwners.Read(s.log, fsm.FullOwners, nil)
	open, err := control.Read(s.log, fsm.Sessions)
	if err = cmp.Or(rulesErr, ownersErr, err); err != nil {
		ch <- prometheus.NewInvalidMetric(m.sessions, err)
		return
	}
	for volume, n := range full {
		gauge(m.fullOwners, float64(n), fmt.Sprint(volume))
	}
	sessions := map[cfs.GrantID]float64{}
	for i := range open {
		sessions[open[i].Grant]++
	}
	for id, g := range r.gates {
		gauge(m.sessions, sessions[id], g.grant.Name)
		gauge(m.throttled, float64(s.shares.waiting(subject{grant: id})), g.grant.Name)
		gauge(m.ops, float64(g.grant.Limit.Ops), g.grant.Name)
		gauge(m.bytes, float64(g.grant.Limit.Bytes), g.grant.Name)
	}
}
