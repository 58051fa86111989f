package presence

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// JobLabel names the job in a metric. Prometheus has its own use for "job".
	JobLabel = "job_name"
	// maxExportedJobs bounds the jobs that have series, and maxTrackedJobs those that have totals.
	maxExportedJobs = 50
	maxTrackedJobs  = 16 << 10
	// A job's waiting time counts half towards its rank after jobHalfLife. It loses its totals after
	// jobForgotten without a request.
	jobHalfLife  = time.Minute
	jobForgotten = 10 * time.Minute
)

// JobTotals sums the jobs of all clients. It is a prometheus.Collector for the busiest ones. The
// zero value is ready.
type JobTotals struct {
	mu     sync.Mutex
	jobs   map[string]*jobTotal
	pruned time.Time
}

type jobTotal struct {
	top.JobCounts
	score float64 // the decayed waiting time, as of at
	at    time.Time
}

func (j *jobTotal) scoreAt(now time.Time) float64 {
	return j.score * math.Exp2(-now.Sub(j.at).Seconds()/jobHalfLife.Seconds())
}

func (t *JobTotals) add(reports []*wirepb.JobActivity, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.prune(now)
	for _, r := range reports {
		name := printable.Escape(string(r.Name)) // A label must be UTF-8.
		if t.jobs[name] == nil && len(t.jobs) >= maxTrackedJobs {
			name = top.OtherJobs
		}
		j := t.jobs[name]
		if j == nil {
			j = &jobTotal{at: now}
			t.jobs[name] = j
		}
		j.Add(top.JobCounts{Ops: r.Ops, ReadBytes: r.ReadBytes, WrittenBytes: r.WrittenBytes, WaitNS: r.WaitNs})
		j.score, j.at = j.scoreAt(now)+float64(r.WaitNs), now
	}
}

func (t *JobTotals) prune(now time.Time) {
	if t.jobs == nil {
		t.jobs = map[string]*jobTotal{}
	}
	if now.Sub(t.pruned) > jobHalfLife {
		maps.DeleteFunc(t.jobs, func(_ string, j *jobTotal) bool { return now.Sub(j.at) > jobForgotten })
		t.pruned = now
	}
}

func jobDescs() (ops, bytes, wait *prometheus.Desc) {
	ops = prometheus.NewDesc("claudefs_job_operations_total",
		"Requests of a job to its mounts. Only the leader has the job metrics, for the 50 busiest jobs.", []string{JobLabel}, nil)
	bytes = prometheus.NewDesc("claudefs_job_bytes_total",
		"Bytes that a job has read and written through its mounts' daemons.", []string{JobLabel, "direction"}, nil)
	wait = prometheus.NewDesc("claudefs_job_wait_seconds_total",
		"Time that a job's threads have waited for its mounts.", []string{JobLabel}, nil)
	return ops, bytes, wait
}

// Describe implements prometheus.Collector.
func (t *JobTotals) Describe(ch chan<- *prometheus.Desc) {
	ops, bytes, wait := jobDescs()
	ch <- ops
	ch <- bytes
	ch <- wait
}

// Collect implements prometheus.Collector.
func (t *JobTotals) Collect(ch chan<- prometheus.Metric) {
	ops, bytes, wait := jobDescs()
	for _, j := range t.busiest(time.Now()) {
		ch <- prometheus.MustNewConstMetric(ops, prometheus.CounterValue, float64(j.Ops), j.Name)
		ch <- prometheus.MustNewConstMetric(bytes, prometheus.CounterValue, float64(j.ReadBytes), j.Name, "read")
		ch <- prometheus.MustNewConstMetric(bytes, prometheus.CounterValue, float64(j.WrittenBytes), j.Name, "written")
		ch <- prometheus.MustNewConstMetric(wait, prometheus.CounterValue, float64(j.WaitNS)/1e9, j.Name)
	}
}

func (t *JobTotals) busiest(now time.Time) []top.JobReport {
	var all []top.JobReport
	scores := map[string]float64{}
	t.mu.Lock()
	t.prune(now)
	for name, j := range t.jobs {
		all, scores[name] = append(all, top.JobReport{Name: name, JobCounts: j.JobCounts}), j.scoreAt(now)
	}
	t.mu.Unlock() // Heartbeats must not wait for the sort.
	slices.SortFunc(all, func(a, b top.JobReport) int {
		return cmp.Or(cmp.Compare(scores[b.Name], scores[a.Name]), cmp.Compare(a.Name, b.Name))
	})
	return all[:min(len(all), maxExportedJobs)]
}
