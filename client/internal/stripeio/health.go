package stripeio

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

// avoidFor is how long a device is avoided after it failed, was full or was slow.
const avoidFor = 500 * time.Millisecond

// health ranks devices as sources of a shard. Lower is better.
type health uint8

const (
	healthGood    health = iota
	healthSlow           // it recently lost against a hedge
	healthSuspect        // its node has missed heartbeats
	healthPoor           // it is down or out, or recently failed; a last resort
	healthUnknown        // it is not in the map
)

// health ranks a device. Draining and full devices can be read like any other.
func (c *Client) health(l *Layout, d cfs.DeviceID) health {
	info := l.devices[d]
	switch {
	case info == nil:
		return healthUnknown
	case info.state > cfs.StateSuspect || c.failing(d):
		return healthPoor
	case info.state == cfs.StateSuspect:
		return healthSuspect
	case c.slow.losses(d) > 0:
		return healthSlow
	}
	return healthGood
}

// failing reports whether a device has recently failed a request, or its node may be unreachable.
func (c *Client) failing(d cfs.DeviceID) bool { return c.failed.has(d) || c.links.suspected(d.Node()) }

// holder returns the device that has a slot's shards. During a backfill that is the source.
func holder(s cfs.Slot) cfs.DeviceID {
	if s.Filling {
		return s.Source
	}
	return s.Device
}

// degraded reports whether a data shard of the group has to be reconstructed.
func (c *Client) degraded(l *Layout, g *cfs.PG) bool {
	for _, s := range g.Slots[:min(int(g.Geometry.K), len(g.Slots))] {
		if c.health(l, holder(s)) > healthSlow {
			return true
		}
	}
	return false
}

// noteFailure avoids a device for a while if err is the device's fault.
func (c *Client) noteFailure(d cfs.DeviceID, err error) {
	switch cfs.KindOf(err) {
	case cfs.Unavailable, cfs.Timeout, cfs.IO, cfs.Closed, cfs.Denied:
		c.failed.add(d)
		if _, answered := errors.AsType[*wire.RemoteError](err); !answered {
			c.Suspect(d.Node())
		}
	case cfs.NoSpace:
		c.full.add(d)
	}
}

// AnyFull reports whether a device is full, according to the map or to a recent Put.
func (c *Client) AnyFull() bool { return c.maps.Current().anyFull || !c.full.isEmpty() }

// CannotStore reports whether a device is full, or no placement group takes writes.
func (c *Client) CannotStore() bool {
	l := c.maps.Current()
	return c.AnyFull() || len(l.large)+len(l.small)+len(l.detours) == 0
}

// AnyFailed reports whether a device has failed a request and is not yet known to have recovered.
func (c *Client) AnyFailed() bool { return c.failed.n.Load() > 0 }

// deviceSet is a set of devices whose members expire after avoidFor. It covers the time until the
// cluster map reflects a failure. The zero value is empty.
type deviceSet struct {
	mu    sync.Mutex
	until map[cfs.DeviceID]time.Time
	n     atomic.Int32 // len(until), so that an empty set needs no lock
}

func (s *deviceSet) add(d cfs.DeviceID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.until == nil {
		s.until = map[cfs.DeviceID]time.Time{}
	}
	s.until[d] = time.Now().Add(avoidFor)
	s.n.Store(int32(len(s.until)))
}

func (s *deviceSet) has(d cfs.DeviceID) bool {
	if s.n.Load() == 0 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t, ok := s.until[d]
	if ok && time.Now().After(t) {
		delete(s.until, d)
		s.n.Store(int32(len(s.until)))
		return false
	}
	return ok
}

// isEmpty reports whether all members have expired. It removes those that it visits.
func (s *deviceSet) isEmpty() bool {
	if s.n.Load() == 0 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for d, until := range s.until {
		if !now.After(until) {
			break
		}
		delete(s.until, d)
	}
	s.n.Store(int32(len(s.until)))
	return len(s.until) == 0
}

// slowDevices tracks the devices that recently lost against hedges. The zero value is empty.
type slowDevices struct {
	mu      sync.Mutex
	streaks map[cfs.DeviceID]streak
	n       atomic.Int32 // len(streaks)
}

type streak struct {
	losses int
	until  time.Time
}

func (s *slowDevices) lost(d cfs.DeviceID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.streaks == nil {
		s.streaks = map[cfs.DeviceID]streak{}
	}
	s.streaks[d] = streak{s.streaks[d].losses + 1, time.Now().Add(avoidFor)}
	s.n.Store(int32(len(s.streaks)))
}

func (s *slowDevices) won(d cfs.DeviceID) {
	if s.n.Load() == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.streaks, d)
	s.n.Store(int32(len(s.streaks)))
}

// losses returns the number of consecutive losses of a device, or 0 if the last is not recent.
func (s *slowDevices) losses(d cfs.DeviceID) int {
	if s.n.Load() == 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.streaks[d]
	if x.losses > 0 && time.Now().After(x.until) {
		delete(s.streaks, d)
		s.n.Store(int32(len(s.streaks)))
		return 0
	}
	return x.losses
}
