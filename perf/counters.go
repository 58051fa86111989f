package perf

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/internal/scrape"
)

// counterTerm adds the samples of one Prometheus series, times a weight, to a metric.
type counterTerm struct {
	metric      Metric
	name, label string
	weight      float64
}

var mountCounters = []counterTerm{
	{FuseRequests, "claudefs_fuse_requests_total", "", 1},
	{MountAllocs, "claudefs_process_allocations_total", "", 1},
}

// serverCounters are summed over the servers. The client's traffic is counted here, not in the
// mount, so that it includes the commits of the unmount. It is all traffic that the servers
// serve, minus the traffic for which a server is the client.
var serverCounters = []counterTerm{
	{Requests, "claudefs_wire_seconds_count", `side="server"`, 1},
	{Requests, "claudefs_wire_seconds_count", `side="client"`, -1},
	{WireBytes, "claudefs_wire_bytes_total", `side="server"`, 1},
	{WireBytes, "claudefs_wire_bytes_total", `side="client"`, -1},
	{LogEntries, "claudefs_raft_applied_index", "", 1.0 / voters},
	{LogSyncs, "claudefs_raft_log_syncs_total", "", 1},
	{DeviceFlushes, "claudefs_store_device_flushes_total", "", 1},
	{ServerAllocs, "claudefs_process_allocations_total", "", 1},
}

// serverTerms returns the serverCounters of one metric.
func serverTerms(m Metric) []counterTerm {
	return slices.DeleteFunc(slices.Clone(serverCounters), func(t counterTerm) bool { return t.metric != m })
}

// counterSource reads the counters of a group of processes.
type counterSource struct {
	addrs []string // of /metrics
	terms []counterTerm
	// identityDir holds the certificate for reading /metrics. It is empty without TLS.
	identityDir string

	// The counters also advance without a workload. calibrate measures by how much.
	perRead   Values // serving /metrics allocates
	perSecond Values // heartbeats, lease renewals and Raft ticks
}

// counterReading holds the totals of a source at one time.
type counterReading struct {
	at     time.Time
	totals Values
}

// read returns the current totals. It fails if a process does not answer or lacks a series.
func (s *counterSource) read(ctx context.Context) (counterReading, error) {
	r := counterReading{time.Now(), Values{}}
	for _, addr := range s.addrs {
		samples, err := scrape.Read(ctx, addr, s.identityDir)
		if err != nil {
			return r, err
		}
		for _, t := range s.terms {
			sum, err := scrape.Sum(samples, t.name, t.label)
			if err != nil {
				return r, err
			}
			r.totals[t.metric] += t.weight * sum
		}
	}
	return r, nil
}

// calibrate measures the background activity of idle processes for the given time.
func (s *counterSource) calibrate(ctx context.Context, idle time.Duration) error {
	// The first read is discarded because it includes lazy initialization.
	var r [4]counterReading
	for i, wait := range [len(r)]time.Duration{3: idle} {
		err := pause(ctx, wait)
		if err == nil {
			r[i], err = s.read(ctx)
		}
		if err != nil {
			return err
		}
	}
	s.fit(r[1], r[2], r[3])
	return nil
}

// fit derives the background activity from idle readings: b directly follows a, and c is later.
func (s *counterSource) fit(a, b, c counterReading) {
	s.perRead, s.perSecond = Values{}, Values{}
	brief, long := b.at.Sub(a.at).Seconds(), c.at.Sub(b.at).Seconds()
	for m := range a.totals {
		first, second := b.totals[m]-a.totals[m], c.totals[m]-b.totals[m]
		s.perSecond[m] = (second - first) / (long - brief)
		s.perRead[m] = first - s.perSecond[m]*brief
	}
}

// perOp stores in v the counts per operation between consecutive readings, without the
// background activity.
func (s *counterSource) perOp(v Values, before, after counterReading, ops int) {
	seconds := after.at.Sub(before.at).Seconds()
	for m, total := range after.totals {
		background := s.perRead[m] + s.perSecond[m]*seconds
		v[m] = max(0, total-before.totals[m]-background) / float64(ops)
	}
}
