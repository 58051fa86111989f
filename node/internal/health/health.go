package health

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

const (
	// reuse is how long a status serves further scrapes. It bounds the work that scrapers can
	// cause.
	reuse = 2 * time.Second
	// wait is how long a scrape waits for a new status, which takes longer if a server hangs. The
	// scrape then gets the previous one, unless that is older than maxAge.
	wait   = 3 * time.Second
	maxAge = 3 * time.Minute
)

// Collector is a prometheus.Collector. It has no metrics unless Run is running.
type Collector struct {
	responsible func() bool
	status      func(context.Context) (*admin.Status, error)
	log         *slog.Logger
	wanted      chan struct{}

	mu      sync.Mutex
	last    *admin.Status // nil after an error
	fetched time.Time
	next    chan struct{} // closed when last is replaced
}

// NewCollector returns a collector that calls status while responsible returns true.
func NewCollector(responsible func() bool, status func(context.Context) (*admin.Status, error), log *slog.Logger) *Collector {
	return &Collector{responsible: responsible, status: status, log: log, wanted: make(chan struct{}, 1), next: make(chan struct{})}
}

// Run fetches the status for scrapes until ctx ends.
func (c *Collector) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wanted:
		}
		s, err := c.status(ctx)
		if err != nil && ctx.Err() == nil {
			c.log.Warn("cannot get the cluster's status for the metrics", "err", err)
		}
		c.mu.Lock()
		select {
		case <-c.wanted: // That scrape gets this result.
		default:
		}
		close(c.next)
		c.last, c.fetched, c.next = s, time.Now(), make(chan struct{})
		c.mu.Unlock()
	}
}

// current returns a recent status, or nil.
func (c *Collector) current() *admin.Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.fetched) >= reuse {
		select {
		case c.wanted <- struct{}{}:
		default:
		}
		next := c.next
		c.mu.Unlock()
		select {
		case <-next:
		case <-time.After(wait):
		}
		c.mu.Lock()
	}
	if time.Since(c.fetched) > maxAge {
		return nil
	}
	return c.last
}

// Describe implements prometheus.Collector. It describes nothing, because the metrics come and go.
func (c *Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	if !c.responsible() {
		return
	}
	if s := c.current(); s != nil {
		e := exporter(out)
		e.health(s)
		e.checks(s.Health.Checks())
		e.members(s)
		e.space(s)
		e.jobs(s.Jobs)
	}
}

type exporter chan<- prometheus.Metric

// gauge sends a metric. labels holds the names, followed by the values.
func (e exporter) gauge(name, help string, value uint64, labels ...string) {
	half := len(labels) / 2
	desc := prometheus.NewDesc("claudefs_cluster_"+name, help, labels[:half], nil)
	e <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels[half:]...)
}

// byState sends a metric for each state, also if its count is zero.
func byState[S any](e exporter, name, help string, counts map[string]uint64, label func(S) string, states ...S) {
	for _, s := range states {
		e.gauge(name, help, counts[label(s)], "state", label(s))
	}
}

func (e exporter) health(s *admin.Status) {
	h := &s.Health
	byState(e, "health", "1 for the current health state.", map[string]uint64{string(h.State): 1},
		func(s admin.HealthState) string { return string(s) }, admin.Healthy, admin.Degraded, admin.Critical)
	e.gauge("warnings", "Risks that do not affect the health state, and are not muted.", uint64(len(h.Warnings)))
	if s.Unknown.Metadata {
		return
	}
	e.gauge("degraded_bytes", "File data with unavailable shards, apart from unreadable data.", h.ReducedBytes+h.DoubtfulBytes)
	e.gauge("unreadable_bytes", "File data with too many unavailable shards to be read.", h.UnreadableBytes)
	e.gauge("lost_bytes", "Unreadable file data that depends on devices that have failed or are out.", h.LostBytes)
}

func (e exporter) checks(checks []admin.Check) {
	value := map[bool]uint64{true: 1}
	for _, c := range checks {
		if !c.External {
			e.gauge("check_failing", "1 if a health check fails, muted or not.", value[c.Failing], "alert", "code", "severity", c.Alert, c.Code, c.Severity)
		}
		e.gauge("check_silenced", "1 if a mute or maintenance suppresses its alert.", value[c.Silenced], "code", c.Code)
	}
}

func (e exporter) members(s *admin.Status) {
	up, down := cfs.StateUp.String(), cfs.StateDown.String()
	nodes, devices, silent := map[string]uint64{}, map[string]uint64{}, map[cfs.NodeID]bool{}
	for _, n := range s.Nodes {
		if n.MaintenanceUntilNS != 0 {
			e.gauge("node_maintenance", "1 for each server in maintenance.", 1, "node_id", fmt.Sprint(n.ID))
		}
		if silent[n.ID] = n.Error != ""; n.State == up && !silent[n.ID] {
			nodes[up]++
		} else {
			nodes[down]++
		}
	}
	for _, d := range s.Devices {
		switch {
		case d.Removed():
		case d.State == cfs.StateOut.String():
			devices[d.State]++
		case d.State != up || silent[d.Node] || d.Report != nil && d.Report.Failed:
			devices[down]++
		default:
			devices[up]++
		}
	}
	byState(e, "nodes", "Servers, by state.", nodes, cfs.State.String, cfs.StateUp, cfs.StateDown)
	byState(e, "devices", "Devices that have not been removed, by state.", devices, cfs.State.String, cfs.StateUp, cfs.StateDown, cfs.StateOut)
}

func (e exporter) space(s *admin.Status) {
	e.gauge("raw_capacity_bytes", "Size of the devices that are not out.", s.Space.RawCapacity)
	if !s.Unknown.RawUsed || s.Space.RawUsed > 0 { // One failed device must not end the series.
		e.gauge("raw_used_bytes", "Space in use on those devices, including parity.", s.Space.RawUsed)
	}
	if s.Unknown.Metadata {
		return
	}
	e.gauge("capacity_bytes", "Size of the file system, as df shows it.", s.Space.Total)
	e.gauge("used_bytes", "Used space, as df shows it.", s.Space.Used)
	e.gauge("sessions", "Client sessions.", s.Sessions)
	e.gauge("inodes", "Files and directories.", s.Space.Inodes)
}

func (e exporter) jobs(jobs []admin.Job) {
	for _, j := range jobs {
		if j.State != cfs.JobDone.String() && j.State != cfs.JobCancelled.String() {
			labels := []string{"device", "kind", "state", j.Device, j.Kind, j.State}
			e.gauge("job_done_bytes", "Progress of an unfinished rebuild, drain or rebalance.", j.Done, labels...)
			e.gauge("job_total_bytes", "Size of an unfinished rebuild, drain or rebalance.", j.Total, labels...)
		}
	}
}
