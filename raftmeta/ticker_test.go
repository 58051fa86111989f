package raftmeta

import (
	"slices"
	"sync"
	"time"
)

// sharedTicker drives the Raft clocks of a test cluster in lockstep: no replica gets a tick before
// all running replicas have taken the previous one. If a loaded machine or a slow fsync stalls one
// replica, Raft's time stops for all of them, so the stall causes no election. Replicas that have
// crashed or are cut off still time out.
type sharedTicker struct {
	mu       sync.Mutex
	replicas []tickedReplica // the goroutine runs while there are any
}

type tickedReplica struct {
	node  *Node
	ticks chan time.Time
}

// open opens a replica that gets its ticks from s. All replicas must have the same tick interval.
func (s *sharedTicker) open(cfg Config) (*Node, error) {
	ticks := make(chan time.Time)
	cfg.ticks = ticks
	n, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replicas = append(s.replicas, tickedReplica{n, ticks}); len(s.replicas) == 1 {
		go s.run(n.cfg.TickInterval)
	}
	return n, nil
}

func (s *sharedTicker) run(interval time.Duration) {
	for {
		time.Sleep(interval)
		running := s.running()
		if len(running) == 0 {
			return
		}
		for _, r := range running {
			select {
			case r.ticks <- time.Now():
			case <-r.node.done:
			}
		}
	}
}

// running drops the replicas that have stopped, and returns the others.
func (s *sharedTicker) running() []tickedReplica {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replicas = slices.DeleteFunc(s.replicas, func(r tickedReplica) bool {
		select {
		case <-r.node.done:
			return true
		default:
			return false
		}
	})
	return slices.Clone(s.replicas)
}
