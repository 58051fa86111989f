package topology

import (
	"time"

	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// publishOutages makes the timers of MarkOut available outside the control loop.
func (s *Service) publishOutages() {
	var outages []*wirepb.Outage
	now := time.Now()
	for id, since := range s.downSince {
		down := now.Sub(since)
		left := max(s.cfg.OutAfter-down, 0)
		if n := control.FindNode(s.log.Map(), id.Node()); n != nil && n.MaintenanceUntilNS != 0 {
			left = max(left, time.Unix(0, n.MaintenanceUntilNS).Sub(s.cfg.Now()))
		}
		outages = append(outages, &wirepb.Outage{Device: uint32(id), DownSeconds: uint64(down.Seconds()), OutInSeconds: uint64(left.Seconds())})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outages = outages
}

// Outages lists the devices that are down. The caller must not modify the result.
func (s *Service) Outages() []*wirepb.Outage {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.outages
}
