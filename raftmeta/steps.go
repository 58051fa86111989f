package raftmeta

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// peakPeriod is the least time for which a peak is reported, so that no scrape misses it.
const peakPeriod = time.Minute

// recentPeak is the highest value of the current and the previous peakPeriod.
type recentPeak struct {
	mu                sync.Mutex
	began             time.Time
	current, previous float64
}

// observe adds a value, and returns the peak.
func (p *recentPeak) observe(v float64) float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if age := time.Since(p.began); age >= peakPeriod {
		p.began, p.previous, p.current = time.Now(), p.current, 0
		if age >= 2*peakPeriod {
			p.previous = 0
		}
	}
	p.current = max(p.current, v)
	return max(p.current, p.previous)
}

// gauge exports the peak.
func (p *recentPeak) gauge(name, help string) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return p.observe(0) })
}

// stepMetrics are the longest pieces of work that could not be interrupted.
type stepMetrics struct{ loop, apply, rows recentPeak }

func (m *stepMetrics) noteLoop(took time.Duration) { m.loop.observe(took.Seconds()) }

func (m *stepMetrics) noteRun(took time.Duration, rows int) {
	m.apply.observe(took.Seconds())
	m.rows.observe(float64(rows))
}

func (m *stepMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{
		m.loop.gauge("claudefs_raft_longest_loop_step_seconds", "Longest step of the Raft loop in the last one to two minutes, without log syncs. Heartbeats wait for it."),
		m.apply.gauge("claudefs_raft_longest_apply_step_seconds", "Longest step of the state machine in the last one to two minutes. Commands and queries wait for it."),
		m.rows.gauge("claudefs_raft_longest_apply_step_rows", "Most reads and writes of rows in one step of the state machine in the last one to two minutes."),
	}
}
