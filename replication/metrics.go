package replication

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const metricPrefix = "claudefs_replication_"

func newAppliedInodes() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: metricPrefix + "applied_inodes_total",
		Help: "Inodes of the other site that this server has applied: by replay (fast), by a merge (slow) or in a sync.",
	}, []string{"path"})
}

// collector exports the status while the server leads a site that is paired or pairing.
type collector struct{ s *Service }

// Describe implements prometheus.Collector. It describes nothing, because the metrics come and go.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	l := c.s.current.Load()
	if l == nil || !l.stored.Load().needsLink() {
		return
	}
	if s, err := l.status(); err == nil { // Otherwise the replica has stopped, which /healthz reports.
		exporter(out).status(s)
	}
}

type exporter chan<- prometheus.Metric

// emit sends a metric. label is empty, or a name and a value.
func (e exporter) emit(kind prometheus.ValueType, name, help string, value float64, label ...string) {
	half := len(label) / 2
	e <- prometheus.MustNewConstMetric(prometheus.NewDesc(metricPrefix+name, help, label[:half], nil), kind, value, label[half:]...)
}

func (e exporter) flag(name, help string, set bool, label ...string) {
	value := 0.0
	if set {
		value = 1
	}
	e.emit(prometheus.GaugeValue, name, help, value, label...)
}

func (e exporter) status(s *wirepb.ReplicationStatus) {
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	for _, state := range []string{statePairing, stateRefused, stateDisconnected, statePaused, stateHeld, stateClockAlarm, stateSyncing, stateStreaming} {
		e.flag("state", "1 for the current state of replication.", s.State == state, "state", state)
	}
	e.flag("alarm", "1 if replication needs an administrator.", s.Alarm != "")
	e.flag("read_only", "1 if this site refuses changes by its clients.", s.ReadOnly)
	for kind, count := range s.Conflicts {
		e.emit(counter, "conflicts_total", "Conflicts that either site has resolved.", float64(count), "kind", kind)
	}
	e.emit(counter, "dropped_copies_total", "Conflict copies that were deleted because a name had too many.", float64(s.Conflicts[repl.ConflictDropped.String()]))
	in := s.Incoming
	if in == nil {
		return
	}
	for direction, f := range map[string]*wirepb.ReplicationFlow{"outgoing": s.Outgoing, "incoming": in} {
		if f.State != flowUnknown {
			e.emit(gauge, "lag_seconds", "Age of the oldest change that the receiving site has not applied.", time.Duration(f.LagNs).Seconds(), "direction", direction)
			e.emit(gauge, "lag_bytes", "Journal records and file data that the receiving site has not applied.", float64(f.LagBytes), "direction", direction)
		}
	}
	if in.SyncTotal > 0 {
		e.emit(gauge, "sync_progress_ratio", "Progress of the running sync from the other site, from 0 to 1.", float64(in.SyncDone)/float64(in.SyncTotal))
	}
	e.emit(gauge, "set_aside_inodes", "Inodes of the other site that cannot be applied now.", float64(in.SetAside))
	e.emit(counter, "syncs_total", "Completed syncs from the other site.", float64(in.Syncs))
	e.emit(counter, "sent_bytes_total", "Records and file data that this server has sent to the other site.", float64(s.Outgoing.TransferredBytes))
	e.emit(counter, "received_bytes_total", "Records and file data that this server has received from the other site.", float64(in.TransferredBytes))
}
