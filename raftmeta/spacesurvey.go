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

// read sets the fields of a measurement that come directly from the state.
func (s *spaceSurvey) read(r fsm.Reader, out *space) error {
	counters, err := fsm.ReadUsage(r)
	if err != nil {
		return err
	}
	a, err := s.files.Statfs(r, &cfs.Query{Kind: cfs.QueryStatfs})
	if err != nil {
		return err
	}
	out.freeing, out.statfs = counters.Reapable, a.Statfs
	if layout.Spare(a.Statfs.FreeBytes, a.Statfs.TotalBytes) > 0 || !s.ls.topology.BackupsGiveWay() {
		return nil
	}
	backups, err := fsm.Backups(r)
	out.yielding = layout.WorthReleasing(backups, a.Statfs)
	return err
}

func (s *spaceSurvey) measure() (space, error) {
	m := s.ls.host.Map()
	out := space{mapVersion: m.Version, mapRows: len(m.Groups) + len(m.Devices)}
	err := s.ls.host.View(func(r fsm.Reader) error {
		if err := s.update(r, m); err != nil {
			return err
		}
		return s.read(r, &out)
	})
	if err != nil {
		return space{}, err
	}
	out.capacity, out.files, out.layout = s.capacity, s.files, s.layout
	free := func(id cfs.DeviceID) uint64 { return s.free[id] - min(s.free[id], s.ls.topology.Overhead(id)) }
	room := make(map[cfs.DeviceID]uint64, len(s.devices))
	for _, id := range s.devices {
		room[id] = free(id)
	}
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
		out.free, out.withheld, out.yielding = 0, out.free, false
	}
	return out, nil
}
