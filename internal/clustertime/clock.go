package clustertime

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// confirmsFor is how long after its last frame a voter still confirms a time.
const confirmsFor = time.Minute

// Clock is a server's view of the cluster's time. It is safe for concurrent use.
type Clock struct {
	own     func() time.Time
	stateNS atomic.Int64

	mu     sync.Mutex
	others []cfs.NodeID // the voters besides this server
	heard  map[cfs.NodeID]sample
	votes  []vote // of the current Read, for their memory
}

// sample is a member's clock in its last frame.
type sample struct {
	ns       int64     // 0 if its release sends none
	received time.Time // used only for its monotonic reading
}

// vote is a voter's clock at the moment of a Read.
type vote struct {
	ns       int64
	confirms bool
}

// New returns a Clock without other voters. own is the server's wall clock.
func New(own func() time.Time) *Clock { return &Clock{own: own, heard: map[cfs.NodeID]sample{}} }

// SetVoters sets the voters besides this server. The Clock keeps the slice.
func (c *Clock) SetVoters(others []cfs.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.others = others
}

// Hear records the clock in a member's frame, in Unix nanoseconds. A member of an older release
// sends 0. It counts as agreeing with this server, so that a rolling upgrade pauses nothing.
func (c *Clock) Hear(id cfs.NodeID, ns int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.heard[id] = sample{ns, time.Now()}
}

// SetState records the state's time.
func (c *Clock) SetState(ns int64) { c.stateNS.Store(ns) }

// OwnNS returns this server's wall clock, for its frames.
func (c *Clock) OwnNS() int64 { return c.own().UnixNano() }

// Now returns the cluster's time.
func (c *Clock) Now() time.Time { return c.Read().Time }

// Read returns the cluster's time. Only a leader hears enough voters for them to agree.
func (c *Clock) Read() Reading {
	// The state comes first, or a command in between would make it look ahead.
	stateNS := c.stateNS.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.own()
	c.votes = append(c.votes[:0], vote{own.UnixNano(), true})
	for _, id := range c.others {
		s, ok := c.heard[id]
		if !ok {
			continue
		}
		// The monotonic clock advances the sample, so a step of this server's clock cannot move it.
		age := time.Since(s.received)
		v := vote{s.ns + int64(age), age < confirmsFor}
		if s.ns == 0 {
			v.ns = own.UnixNano()
		}
		c.votes = append(c.votes, v)
	}
	ns, agreed := choose(c.votes, (1+len(c.others))/2+1, stateNS)
	r := Reading{Time: own, Agreed: agreed}
	if ns != own.UnixNano() {
		r.Time = time.Unix(0, ns)
	}
	r.StateLead = max(0, time.Unix(0, stateNS).Sub(r.Time))
	return r
}

// choose applies the rule in the package's documentation. The first vote is this server's.
func choose(votes []vote, majority int, stateNS int64) (ns int64, agreed bool) {
	isConfirmed := func(candidate vote) bool {
		count := 0
		for _, v := range votes {
			if v.confirms && time.Unix(0, v.ns).Sub(time.Unix(0, candidate.ns)).Abs() <= Tolerance {
				count++
			}
		}
		return count >= majority
	}
	if isConfirmed(votes[0]) {
		return votes[0].ns, true
	}
	if ns, ok := earliest(votes, isConfirmed); ok {
		return ns, true
	}
	if ns, ok := earliest(votes, func(v vote) bool { return v.ns >= stateNS-int64(Tolerance) }); ok {
		return ns, false
	}
	for _, v := range votes {
		ns = max(ns, v.ns)
	}
	return ns, false
}

func earliest(votes []vote, eligible func(vote) bool) (ns int64, ok bool) {
	for _, v := range votes {
		isEarlier := !ok || v.ns < ns
		if isEarlier && eligible(v) {
			ns, ok = v.ns, true
		}
	}
	return ns, ok
}
