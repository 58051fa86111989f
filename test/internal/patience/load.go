package patience

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// OutageTime is the length of the outage in the table.
const OutageTime = 25 * time.Second

// LimitOps is the rate limit of an overload, in operations a second. It is the lowest one, so that
// three times as much is little work even under emulation.
const LimitOps = 10

const (
	// Around a disruption, a call of each kind starts once in every callInterval: for leadTime before
	// it, and for trailTime after it.
	callInterval, leadTime, trailTime = 500 * time.Millisecond, 2 * time.Second, 10 * time.Second

	// The capacity is what capacityWorkers achieve in capacityTime. The warm-up spends the burst that
	// a rate limit allows.
	capacityWorkers, warmUpTime, capacityTime = 4, 5 * time.Second, 10 * time.Second

	// An overload offers overloadFactor times the capacity for overloadTime.
	overloadFactor, overloadTime = 3, 30 * time.Second
)

// outcome summarizes the calls of one kind.
type outcome struct {
	started, succeeded int
	longest            time.Duration
}

// offer starts calls at a steady rate until stop is closed, however long they take. It returns when
// all have ended.
func (p *Program) offer(c cell, interval time.Duration, stop <-chan struct{}) (o outcome) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			calls.Wait()
			return o
		case <-tick.C:
		}
		calls.Go(func() {
			start := time.Now()
			ok := p.try(c)
			mu.Lock()
			defer mu.Unlock()
			o.started++
			o.longest = max(o.longest, time.Since(start))
			if ok {
				o.succeeded++
			}
		})
	}
}

// Disrupt records the errors of the calls that start before, during and after a fault. The fault
// must be over when its function returns.
func Disrupt(t *testing.T, column Column, fault func(), programs ...*Program) {
	var load sync.WaitGroup
	stop := make(chan struct{})
	defer load.Wait()
	defer close(stop)
	for _, p := range programs {
		for _, kind := range kinds {
			load.Go(func() {
				o := p.offer(cell{kind, column}, callInterval, stop)
				t.Logf("%s, %s, %s: %d of %d succeeded; the longest took %.1f s", p.client, kind, column, o.succeeded, o.started, o.longest.Seconds())
				// Otherwise a cache has answered, and the cell says nothing.
				feltOutage := o.succeeded < o.started || o.longest > OutageTime/2
				if column == Outage && !feltOutage {
					t.Errorf("%s: the %s did not depend on the cluster", p.client, kind)
				}
				if err := p.next(kind); err != nil {
					t.Errorf("%s: %s still fail after the %s: %v", p.client, kind, column, err)
				}
			})
		}
	}
	time.Sleep(leadTime)
	fault()
	time.Sleep(trailTime)
}

// Saturate records the errors under an overload of reads, and then under one of changes. Each
// program's client must have its own rate limit of LimitOps. The calls collapse if they succeed at
// less than usefulShare of the capacity.
func Saturate(t *testing.T, usefulShare float64, programs ...*Program) {
	each(programs, func(p *Program) {
		for _, kind := range kinds {
			p.saturate(t, kind, usefulShare)
		}
	})
}

func (p *Program) saturate(t *testing.T, kind Kind, usefulShare float64) {
	capacity := p.capacity(t, kind)
	if capacity == 0 {
		t.Errorf("%s: no %s succeed within the rate limit", p.client, kind)
		return
	}
	stop, start := make(chan struct{}), time.Now()
	time.AfterFunc(overloadTime, func() { close(stop) })
	o := p.offer(cell{kind, Overload}, time.Duration(float64(time.Second)/(overloadFactor*capacity)), stop)

	// The time includes the backlog, because a call that only waits is still useful.
	share := float64(o.succeeded) / time.Since(start).Seconds() / capacity
	t.Logf("%s, %s, %s: %d of %d succeeded, at %.0f%% of the capacity of %.1f a second; the longest took %.1f s",
		p.client, kind, Overload, o.succeeded, o.started, 100*share, capacity, o.longest.Seconds())
	p.collapsed[kind] = share < usefulShare
	if keptUp := o.succeeded == o.started && o.longest < overloadTime/3; keptUp {
		t.Errorf("%s: the %s were no overload", p.client, kind)
	}
}

// capacity returns the calls a second that a few workers complete.
func (p *Program) capacity(t *testing.T, kind Kind) float64 {
	var done atomic.Int64
	from := time.Now().Add(warmUpTime)
	until := from.Add(capacityTime)
	each(make([]struct{}, capacityWorkers), func(struct{}) {
		for time.Now().Before(until) {
			if err := p.next(kind); err != nil {
				t.Errorf("%s: %s fail without an overload: %v", p.client, kind, err)
				return
			}
			if now := time.Now(); now.After(from) && now.Before(until) {
				done.Add(1)
			}
		}
	})
	return float64(done.Load()) / capacityTime.Seconds()
}
