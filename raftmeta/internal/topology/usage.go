package topology

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// usageAgePerDevice is how stale the result of WithUsage may be, for each device of the map. That
// bounds the share of the leader's time that copying the devices takes.
const usageAgePerDevice = 100 * time.Microsecond

// usageCache holds the devices of one map, with their reported usage.
type usageCache struct {
	mu      sync.Mutex
	base    *cfs.Device // the map's first device
	devices []cfs.Device
	reports uint64 // Service.reports
	built   time.Time
}

// WithUsage returns a shallow copy of m with the fields that change too often to be replicated:
// each device's used bytes, and its position in the garbage-collection queue. Callers share the
// devices, and must not modify them.
func (s *Service) WithUsage(m *cfs.Map) *cfs.Map {
	out := *m
	if len(m.Devices) == 0 {
		return &out
	}
	c := &s.usageCache
	c.mu.Lock()
	defer c.mu.Unlock()
	reports := s.reports.Load()
	if c.base != &m.Devices[0] || c.reports != reports && time.Since(c.built) >= time.Duration(len(m.Devices))*usageAgePerDevice {
		c.base, c.devices, c.reports, c.built = &m.Devices[0], s.withCurrentUsage(m).Devices, reports, time.Now()
	}
	out.Devices = c.devices
	return &out
}

// withCurrentUsage is WithUsage without the cache.
func (s *Service) withCurrentUsage(m *cfs.Map) *cfs.Map {
	out, heartbeats := *m, s.allHeartbeats()
	out.Devices = slices.Clone(m.Devices)
	for i := range out.Devices {
		dev := &out.Devices[i]
		if v := heartbeats[dev.ID.Node()].device(dev.ID); v != nil {
			dev.Used, dev.FeedPos = v.Used, max(dev.FeedPos, v.FeedPos)
		}
	}
	return &out
}

// allHeartbeats returns each node's last heartbeat.
func (s *Service) allHeartbeats() map[cfs.NodeID]*heartbeat {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.heartbeats)
}
