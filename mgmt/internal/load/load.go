// Package load keeps a cluster's recent throughput, operation rate and latency for live charts.
package load

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// DefaultInterval is the usual time between samples.
	DefaultInterval = 2 * time.Second
	// maxSamples covers ten minutes at the default interval.
	maxSamples = 300
)

// Sample is the cluster's activity during one interval.
type Sample struct {
	Time                time.Time `json:"time" doc:"The end of the interval."`
	Seconds             float64   `json:"seconds"`
	ReadBytesPerSecond  float64   `json:"read_bytes_per_second"`
	WriteBytesPerSecond float64   `json:"write_bytes_per_second" doc:"Includes parity."`
	OpsPerSecond        float64   `json:"ops_per_second"`
	MeanNS              int64     `json:"mean_ns"`
	P50NS               int64     `json:"p50_ns"`
	P99NS               int64     `json:"p99_ns"`
}

// History is the recent activity of a cluster.
type History struct {
	Samples []Sample    `json:"samples" doc:"Oldest first. There are none for a time at which no server responded."`
	Latest  *admin.Load `json:"latest" doc:"The last interval in detail, without directories. Null if no server responded."`
}

// Sampler records a History. Its zero value is ready for concurrent use.
type Sampler struct {
	mu      sync.Mutex
	history History
}

// Run takes a sample after each interval until ctx ends. It continues through outages.
func (s *Sampler) Run(ctx context.Context, c *admin.Client, interval time.Duration) {
	for {
		for l := range c.Loads(ctx, interval) {
			s.record(l, time.Now())
		}
		if ctxtime.Sleep(ctx, interval) != nil {
			return
		}
	}
}

// record adds a load, which is nil after an error.
func (s *Sampler) record(l *admin.Load, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.history.Latest = l; l == nil {
		return
	}
	l.Dirs = nil
	samples := append(s.history.Samples, Sample{
		Time: now.UTC(), Seconds: l.Seconds, ReadBytesPerSecond: l.ReadBytesPerSecond, WriteBytesPerSecond: l.WriteBytesPerSecond,
		OpsPerSecond: l.Total.PerSecond, MeanNS: l.Total.MeanNS, P50NS: l.Total.P50NS, P99NS: l.Total.P99NS,
	})
	s.history.Samples = slices.Delete(samples, 0, max(len(samples)-maxSamples, 0))
}

// History returns the recorded samples. The caller must not modify Latest.
func (s *Sampler) History() History {
	s.mu.Lock()
	defer s.mu.Unlock()
	return History{Samples: slices.Clone(s.history.Samples), Latest: s.history.Latest}
}
