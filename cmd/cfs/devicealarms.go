package main

import (
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// deviceAlarms reports a server's failed devices and stopped reclaims.
func (h *healthDoc) deviceAlarms(s *state, server inspection) {
	for _, d := range server.reply.GetDevices() {
		id := cfs.DeviceID(d.Id)
		if known := s.find(id); d.Failed && known != nil && known.State != cfs.StateOut {
			h.add(degraded, "device %v has failed (%s)", id, d.Path)
		}
		if d.ReclaimStoppedBytes > 0 {
			h.add(degraded, "reclaim stopped on device %v: %s of shards are unreferenced without a matching delete; see \"cfs admin device reclaim --help\"",
				id, cli.Size(d.ReclaimStoppedBytes))
		}
	}
	for _, d := range server.reply.GetFailedDevices() {
		id, why := cfs.DeviceID(d.Id), cli.OneLine(errors.New(d.Error))
		switch known := s.find(id); {
		case known == nil || servesDevice(server, id):
			h.add(degraded, "node %d cannot use %s: %s", server.node.ID, d.Path, why)
		case known.State != cfs.StateOut:
			h.add(degraded, "device %v has failed (%s): %s", id, d.Path, why)
		}
	}
}

// servesDevice reports whether a server has a working device with the given ID.
func servesDevice(server inspection, id cfs.DeviceID) bool {
	return slices.ContainsFunc(server.reply.GetDevices(), func(d *wirepb.DeviceInfo) bool { return cfs.DeviceID(d.Id) == id })
}

// devicesByID returns what the servers report about their devices. For a device that a server is
// running without, that is only its last path.
func devicesByID(servers []inspection) map[cfs.DeviceID]*wirepb.DeviceInfo {
	infos := map[cfs.DeviceID]*wirepb.DeviceInfo{}
	for _, server := range servers {
		if server.err != nil {
			continue
		}
		for _, d := range server.reply.GetFailedDevices() {
			infos[cfs.DeviceID(d.Id)] = &wirepb.DeviceInfo{Id: d.Id, Path: d.Path, Failed: true}
		}
		for _, d := range server.reply.GetDevices() {
			infos[cfs.DeviceID(d.Id)] = d
		}
	}
	return infos
}
