package raftmeta

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/journal"
	"github.com/claudefs/claudefs/raftmeta/internal/tenants"
	"github.com/claudefs/claudefs/raftmeta/internal/volumes"
)

// stageBuckets are the upper ends of the buckets of times: powers of two of microseconds, of
// which the first is the firstStageBucket'th.
const firstStageBucket = 4

func stageBuckets() []float64 {
	return prometheus.ExponentialBuckets(1e-6*(1<<firstStageBucket), 2, 18) // 16 us to 2.1 s
}

// stageTimes counts the durations of a commit stage. The metric's buckets are too wide for the
// quantiles of top.
type stageTimes struct {
	exported prometheus.Observer
	fine     top.Hist
}

// Observe counts one duration.
func (s *stageTimes) Observe(seconds float64) {
	s.exported.Observe(seconds)
	s.fine.Observe(time.Duration(seconds * float64(time.Second)))
}

// stageNames are the stages of a commit, in their order.
var stageNames = [...]string{optrace.Queue, optrace.Replicate, optrace.Sync, optrace.Apply}

// Metrics are the claudefs_raft_* series. One Metrics serves one Node.
type Metrics struct {
	node  atomic.Pointer[Node]
	steps stepMetrics

	proposals     *prometheus.CounterVec // by outcome: ok, refused, failed, overloaded
	reads         prometheus.Counter
	readRounds    prometheus.Counter
	commitSeconds prometheus.Histogram
	stageSeconds  *prometheus.HistogramVec // queue, replicate, sync, apply
	syncs         prometheus.Counter
	dropped       prometheus.Counter // messages, to or from peers, for lack of room
	snapshots     *prometheus.CounterVec
	compactions   prometheus.Counter
	term          prometheus.Gauge
	isLeader      prometheus.Gauge
	applied       prometheus.Gauge
	slowSyncs     prometheus.Counter
	diskFree      prometheus.Gauge
	diskFull      prometheus.Gauge
	stages        map[string]*stageTimes // of stageSeconds, by name
	journal       *journal.Metrics
	volumes       *volumes.Metrics
	leases        prometheus.Gauge // read leases that sessions have
	retainedBytes prometheus.Gauge
	leaseRecords  prometheus.Gauge
	leaseStep     prometheus.Gauge
	leasesShed    prometheus.Counter
	leaseLimit    prometheus.Gauge
	sessions      prometheus.Gauge
	recalls       *prometheus.CounterVec // by kind
	lapses        prometheus.Counter
	refused       prometheus.Counter   // grants
	recallWait    prometheus.Histogram // of commands and queries

	nameIndexBuilds prometheus.Counter
}

// NewMetrics makes the series and registers them; a nil reg keeps them unregistered.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	buckets := stageBuckets()
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "claudefs_raft_" + name, Help: help})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: "claudefs_raft_" + name, Help: help})
	}
	m := &Metrics{
		proposals: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "claudefs_raft_proposals_total", Help: "Commands proposed on this node, by outcome."}, []string{"outcome"}),
		reads:      counter("reads_total", "Queries served."),
		readRounds: counter("read_rounds_total", "ReadIndex rounds. Each serves all waiting queries."),
		commitSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "claudefs_raft_commit_seconds", Help: "Time from a command's arrival to its response.", Buckets: buckets}),
		stageSeconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "claudefs_raft_stage_seconds", Help: "Duration of commit stages. On the leader: queue (until proposed) and replicate (until a majority has stored it). On every voter: sync (fdatasync) and apply.", Buckets: buckets}, []string{"stage"}),
		syncs:   counter("log_syncs_total", "Calls of fdatasync on the Raft log."),
		dropped: counter("messages_dropped_total", "Messages dropped because a queue was full."),
		snapshots: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "claudefs_raft_snapshots_total", Help: "Snapshots by outcome: sent, send_failed, resumed (once for each break), installed, discarded."}, []string{"outcome"}),
		compactions:   counter("log_compactions_total", "Truncations of the Raft log."),
		term:          gauge("term", "Current Raft term."),
		isLeader:      gauge("is_leader", "1 if this node is the leader."),
		applied:       gauge("applied_index", "Index of the last applied log entry."),
		leases:        gauge("leases", "Read leases that this leader has granted."),
		retainedBytes: gauge("retained_log_bytes", "Compacted log that is kept on disk for lagging members."),
		leaseRecords:  gauge("lease_records", "Read leases and records of opened files in this leader's memory. Both count towards the lease limit."),
		leaseStep:     gauge("lease_longest_step_records", "Most records and recalls handled in one hold of the lease table's lock, since this node last became the leader."),
		leasesShed:    counter("lease_records_shed_total", "Read leases and records of closed files that were recalled to free memory."),
		leaseLimit:    gauge("lease_limit", "Read leases that this server grants at most when it leads."),
		sessions:      gauge("sessions", "Sessions that this leader serves."),
		recalls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "claudefs_raft_recalls_total", Help: "Leases recalled, by kind: attr, name, list, open, report, exclusive, names, share, sync, range, locks."}, []string{"kind"}),
		lapses:  counter("lease_lapses_total", "Times that a session's leases expired during a recall."),
		refused: counter("lease_grants_refused_total", "Responses that did not grant a requested lease."),
		recallWait: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "claudefs_raft_recall_wait_seconds", Help: "Time that blocked commands and queries waited for recalls.", Buckets: buckets}),
		slowSyncs: counter("log_slow_syncs_total", "Calls of fdatasync on the Raft log that exceeded the slow-disk threshold."),
		diskFree:  gauge("disk_free_bytes", "Free bytes on the metadata disk."),
		diskFull:  gauge("disk_full", "1 while the metadata disk is full, and the replica uses its reserve or is suspended."),

		nameIndexBuilds: counter("name_index_builds_total", "Listings of large directories for the case-insensitive index."),
	}
	m.journal, m.volumes = journal.NewMetrics(m.leaderLog), volumes.NewMetrics(m.leaderLog)
	m.stages = map[string]*stageTimes{}
	for _, name := range stageNames {
		m.stages[name] = &stageTimes{exported: m.stageSeconds.WithLabelValues(name)}
	}
	if reg != nil {
		reg.MustRegister(m.steps.collectors()...)
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "claudefs_raft_commands_waiting", Help: "Commands that wait for admission to the log."}, m.waitingCommands))
		reg.MustRegister(m.proposals, m.reads, m.readRounds, m.commitSeconds, m.stageSeconds, m.syncs, m.dropped,
			m.snapshots, m.compactions, m.term, m.isLeader, m.applied, m.slowSyncs, m.diskFree, m.diskFull,
			m.leaseRecords, m.leaseStep, m.leasesShed,
			m.journal, m.volumes, tenants.NewMetrics(m.leaderTenants), m.leases, m.leaseLimit, m.retainedBytes, m.sessions, m.recalls, m.lapses, m.refused, m.recallWait, m.nameIndexBuilds)
	}
	return m
}

func (m *Metrics) waitingCommands() float64 {
	if n := m.node.Load(); n != nil {
		return float64(n.commands.Waiting())
	}
	return 0
}

func (m *Metrics) onSync(d time.Duration, slow bool) {
	if slow {
		m.slowSyncs.Inc()
	}
	m.syncs.Inc()
	m.stages[optrace.Sync].Observe(d.Seconds())
}

// stage counts a stage of one command, and notes it in the operation that the command is of.
func (m *Metrics) stage(name string, p *proposal, from, to time.Time) {
	m.stages[name].Observe(to.Sub(from).Seconds())
	p.of.Note(name, from, to)
}

// leaderLog returns the node's log if it leads, and otherwise nil.
func (m *Metrics) leaderLog() control.Log {
	if n := m.node.Load(); n != nil && n.leading.Load() != nil {
		return n.raftLog
	}
	return nil
}

// leaderTenants returns nil unless the node leads.
func (m *Metrics) leaderTenants() *tenants.Service {
	if n := m.node.Load(); n != nil {
		if ls := n.leading.Load(); ls != nil {
			return ls.tenants
		}
	}
	return nil
}
