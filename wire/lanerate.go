package wire

import "time"

const (
	// minTimedBytes is the size from which a call's duration says more about rate than latency.
	minTimedBytes = 64 << 10
	// A lane that gets no shards is timed again after retimeFactor times the duration of its last
	// call, so that waiting for a slow lane takes a small share of the time. maxRetimePause bounds
	// that pause.
	retimeFactor   = 50
	maxRetimePause = 10 * time.Second
	// similarRates is the ratio up to which two lanes count as equally fast. Measurements are noisy,
	// and up to this ratio an even split is no slower than the faster lane alone.
	similarRates = 2
	// slowMargin inflates the estimate for a slower lane. Too few shards there waste a little
	// bandwidth, but too many delay every stripe.
	slowMargin = 2
)

// laneRate estimates how fast a lane completes shard calls. Pool.mu guards it.
type laneRate struct {
	cost     float64   // a moving average in seconds per byte; 0 if unknown
	retimeAt time.Time // when cost becomes stale
}

func (r *laneRate) isStale() bool { return r.cost > 0 && time.Now().After(r.retimeAt) }

// observe records the duration of a call. queued is the lane's load when the call began, including
// the call itself.
func (r *laneRate) observe(queued int64, took time.Duration) {
	weight := 0.125
	switch {
	case r.cost == 0:
		weight = 1
	case r.isStale():
		weight = 0.5
	}
	r.cost += weight * (took.Seconds()/float64(queued) - r.cost)
	r.retimeAt = time.Now().Add(min(retimeFactor*took, maxRetimePause))
}

// lowestCost returns the cost of the fastest lane that is up, or 0 if none has been timed.
func (s *laneSet) lowestCost() (lowest float64) {
	for _, l := range s.lanes {
		if l.state != laneUp || l.rate.cost == 0 {
			continue
		}
		if lowest == 0 || l.rate.cost < lowest {
			lowest = l.rate.cost
		}
	}
	return lowest
}

// finishTime estimates when the lane would complete a call, in units of the time that the fastest
// lane needs for a byte. It returns 0 if the call should take the lane in order to time it again.
func (l *lane) finishTime(bytes int64, lowestCost float64) float64 {
	load := l.load()
	if load == 0 && bytes >= minTimedBytes && l.rate.isStale() {
		return 0
	}
	slowdown := 1.0
	if lowestCost > 0 && l.rate.cost > similarRates*lowestCost {
		slowdown = slowMargin * l.rate.cost / lowestCost
	}
	return float64(load+bytes) * slowdown
}

// noteDuration updates the rate of a timed call's lane. The call has succeeded or was canceled.
func (p *Pool) noteDuration(at claimed, canceled bool) {
	if at.timed == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	l, took := at.timed, time.Since(at.began)
	if canceled {
		// A hedged read cancels its slowest call, whose duration is then only a lower bound.
		cost := max(l.rate.cost, l.set.lowestCost())
		if cost == 0 {
			return
		}
		took = max(took, time.Duration(cost*float64(at.queued)*float64(time.Second)))
	}
	l.rate.observe(at.queued, took)
}
