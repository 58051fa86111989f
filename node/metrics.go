package node

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
)

// nodeMetrics are the figures of the process as a whole, named claudefs_node_*.
type nodeMetrics struct {
	heartbeats      prometheus.Counter
	heartbeatErrors prometheus.Counter
	deviceFailed    *prometheus.GaugeVec
	arenaInUse      prometheus.GaugeFunc
}

func newNodeMetrics(reg prometheus.Registerer, id cfs.NodeID, arenaInUse func() float64) *nodeMetrics {
	m := &nodeMetrics{
		heartbeats: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "claudefs_node_heartbeats_total", Help: "Heartbeats that the leader acknowledged."}),
		heartbeatErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "claudefs_node_heartbeat_errors_total", Help: "Heartbeats that failed."}),
		deviceFailed: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "claudefs_node_device_failed", Help: "1 for each failed device."}, []string{"path"}),
		arenaInUse: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "claudefs_node_arena_in_use_bytes", Help: "Buffer memory in use."}, arenaInUse),
	}
	info := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "claudefs_node_info", Help: "Always 1. The label is the server's number."}, []string{"node_id"})
	info.WithLabelValues(fmt.Sprint(id)).Set(1)
	reg.MustRegister(info, m.heartbeats, m.heartbeatErrors, m.deviceFailed, m.arenaInUse)
	return m
}

// register exports what has been restriped, by all clients of the restriper together.
func (r *restriper) register(reg prometheus.Registerer) {
	for _, m := range []struct {
		name, help string
		value      func(restriped) uint64
	}{
		{"restriped_windows_total", "File ranges that were restriped.", func(d restriped) uint64 { return d.windows }},
		{"restriped_bytes_total", "Bytes that were restriped.", func(d restriped) uint64 { return d.bytes }},
		{"restripe_conflicts_total", "Ranges that were postponed because of a concurrent write.", func(d restriped) uint64 { return d.conflicts }},
		{"restripe_failures_total", "Restriping errors.", func(d restriped) uint64 { return d.failures }},
	} {
		reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "claudefs_node_" + m.name, Help: m.help},
			func() float64 { return float64(m.value(r.done())) }))
	}
}
