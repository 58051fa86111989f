package raftmeta

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// spaceSurvey computes the free space. It keeps what depends only on the map and the stripes, so a
// cluster at rest reads no group. One goroutine uses it.
type spaceSurvey struct {
	ls *leaderState

	files    *fsm.Space
	layout   layout.Layout
	devices  []cfs.DeviceID // that take writes
	capacity uint64
	free     map[cfs.DeviceID]uint64
}

// update counts the devices that take writes now, or all devices while none do: writes are then
// buffered until the devices return.
func (s *spaceSurvey) update(r fsm.Reader, m *cfs.Map) error {
	if s.files != nil {
		if current, err := s.files.Current(r, m); current || err != nil {
			return err
		}
	}
	files, err := fsm.MeasureSpace(r, m)
	if err != nil {
		return err
	}
	if s.layout, s.devices = layout.Current(m); !s.layout.OK() {
		s.layout, s.devices = layout.Awaited(m)
	}
	empty, capacity := layout.Free(m, nil), map[cfs.DeviceID]uint64{}
	for _, id := range s.devices {
		capacity[id] = empty[id]
	}
	s.files, s.capacity, s.free = files, s.layout.Room(capacity), layout.Free(m, files.Groups)
	return nil
}

func (s *spaceSurvey) measure() (space, error) {
	var counters fsm.Usage
	m := s.ls.host.Map()
	err := s.ls.host.View(func(r fsm.Reader) (err error) {
		if err = s.update(r, m); err == nil {
			counters, err = fsm.ReadUsage(r)
		}
		return err
	})
	if err != nil {
		return space{}, err
	}
	free := func(id cfs.DeviceID) uint64 { return s.free[id] - min(s.free[id], s.ls.topology.Overhead(id)) }
	room := make(map[cfs.DeviceID]uint64, len(s.devices))
	for _, id := range s.devices {
		room[id] = free(id)
	}
	out := space{capacity: s.capacity, freeing: counters.Reapable, files: s.files, mapVersion: m.Version, mapRows: len(m.Groups) + len(m.Devices)}
	for i := range m.Devices {
		if v := &m.Devices[i]; v.Full {
			out.garbage = out.garbage || layout.WorthNarrowing(free(v.ID), v.Capacity)
			delete(room, v.ID)
		}
	}
	// Too few devices have joined. Writers wait for them instead of failing.
	if out.free = s.layout.Room(room); !s.layout.OK() {
		out.capacity, out.free = maxHeld*heldParts, maxHeld*heldParts
	}
	if _, full := s.ls.host.diskPressure(); full {
		out.free = 0
	}
	return out, nil
}
