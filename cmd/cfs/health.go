package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// The words for a cluster's health.
const (
	healthy  = "healthy"
	degraded = "degraded" // reads and writes work, but something has failed
	critical = "critical" // data is unreadable or writes are blocked
)

// maxNamed bounds the devices that one problem names.
const maxNamed = 8

// healthDoc is what a person reads first: one word, and what is not as it should be.
type healthDoc struct {
	State    string   `json:"state"`
	Problems []string `json:"problems"`
	Warnings []string `json:"warnings"` // risks that do not affect State

	// Of groups that hold stripes.
	ReducedGroups    int    `json:"reduced_groups"` // some shards are not there, enough are
	ReducedBytes     uint64 `json:"reduced_bytes"`  // of data
	UnreadableGroups int    `json:"unreadable_groups"`
	UnreadableBytes  uint64 `json:"unreadable_bytes"`
	DoubtfulGroups   int    `json:"doubtful_groups"` // readable if the devices that are being filled have enough already
	DoubtfulBytes    uint64 `json:"doubtful_bytes"`
	FillingSlots     int    `json:"filling_slots"`
}

// add notes a problem.
func (h *healthDoc) add(state, format string, args ...any) {
	if h.State != critical {
		h.State = state
	}
	h.Problems = append(h.Problems, fmt.Sprintf(format, args...))
}

// warn notes a risk.
func (h *healthDoc) warn(format string, args ...any) {
	h.Warnings = append(h.Warnings, fmt.Sprintf(format, args...))
}

// assess says how a cluster is, from what its leader and its servers have said.
func assess(s *state, servers []inspection) healthDoc {
	h := healthDoc{State: healthy, Problems: []string{}, Warnings: []string{}}
	h.leadership(s, servers)
	h.groups(s)
	h.writes(s)
	for _, n := range sorted(s.m.Nodes, func(n *cfs.Node) cfs.NodeID { return n.ID }) {
		i := slices.IndexFunc(servers, func(v inspection) bool { return v.node.ID == n.ID })
		switch {
		case i >= 0 && servers[i].err != nil && servers[i].node.State == cfs.StateUp:
			h.add(degraded, "node %d is unreachable: %v", n.ID, cli.OneLine(servers[i].err))
		case n.State != cfs.StateUp:
			h.add(degraded, "node %d is %v", n.ID, n.State)
		}
	}
	h.devices(s)
	for _, v := range servers {
		h.deviceAlarms(s, v)
		for _, d := range v.reply.GetDevices() {
			id := cfs.DeviceID(d.Id)
			switch {
			case d.Unrepaired > 0 && s.holdsOnlyCopy(id):
				h.add(critical, "device %v has %s without redundancy: that data is unreadable", id, count(d.Unrepaired, "damaged shard"))
			case d.Unrepaired > 0:
				h.add(degraded, "device %v has %d damaged shards that could not be repaired yet", id, d.Unrepaired)
			}
		}
	}
	h.journal(s)
	h.risks(s)
	return h
}

// leadership reports a cluster without a working leader.
func (h *healthDoc) leadership(s *state, servers []inspection) {
	switch up, voters := reachableVoters(servers); {
	case s.led:
		return
	case voters > 0 && up <= voters/2:
		h.add(critical, "no quorum: %d of %d voters reachable, %d required; reads and writes are blocked", up, voters, voters/2+1)
	case s.reply.LeaderId == 0:
		h.add(critical, "no leader: reads and writes are blocked until one is elected")
	default:
		h.add(degraded, "the leader, node %d, is not responding", s.reply.LeaderId)
	}
	h.warn("this report is based on the last map of node %d, which may be stale", s.reply.NodeId)
}

// groups looks for data whose shards are not all there.
func (h *healthDoc) groups(s *state) {
	gone := func(id cfs.DeviceID) bool {
		d := s.find(id)
		return d == nil || d.State == cfs.StateDown || d.State == cfs.StateOut
	}
	filling := 0
	for _, g := range s.m.Groups {
		lost, part, fills := 0, 0, 0 // slots: without their shards, perhaps with some, being filled
		for _, l := range g.Slots {
			if l.Filling {
				fills++
			}
			switch {
			case l.Filling && !gone(l.Source):
			case l.Filling && !gone(l.Device):
				part++
			case l.Filling || gone(l.Device):
				lost++
			}
		}
		use := s.usage[g.ID]
		if use.Stripes == 0 {
			continue
		}
		if h.FillingSlots += fills; fills > 0 {
			filling++
		}
		data := dataBytes(&g, use)
		switch {
		case lost > int(g.Geometry.M):
			h.UnreadableGroups, h.UnreadableBytes = h.UnreadableGroups+1, h.UnreadableBytes+data
		case lost+part > int(g.Geometry.M):
			h.DoubtfulGroups, h.DoubtfulBytes = h.DoubtfulGroups+1, h.DoubtfulBytes+data
		case lost+part > 0:
			h.ReducedGroups, h.ReducedBytes = h.ReducedGroups+1, h.ReducedBytes+data
		}
	}
	if h.UnreadableGroups > 0 {
		h.add(critical, "%s of data in %s cannot be read: too many devices are unavailable", cli.Size(h.UnreadableBytes), count(h.UnreadableGroups, "group"))
	}
	if h.DoubtfulGroups > 0 {
		h.add(degraded, "%s of data in %s may not be readable until its rebuild completes",
			cli.Size(h.DoubtfulBytes), count(h.DoubtfulGroups, "group"))
	}
	if h.ReducedGroups > 0 {
		h.add(degraded, "%s of data in %s has reduced redundancy", cli.Size(h.ReducedBytes), count(h.ReducedGroups, "group"))
	}
	if filling > 0 {
		h.add(degraded, "%s being filled in %s", count(h.FillingSlots, "slot"), count(filling, "group"))
	}
}

// devices looks at each. One that is out and that nothing counts on has only left.
func (h *healthDoc) devices(s *state) {
	for _, c := range []struct {
		word string
		is   func(d *cfs.Device) bool
	}{
		{"suspect", func(d *cfs.Device) bool { return d.State == cfs.StateSuspect }},
		{"down", func(d *cfs.Device) bool { return d.State == cfs.StateDown }},
		{"out, and has data", func(d *cfs.Device) bool { return d.State == cfs.StateOut && !d.Removed() && s.holds(d.ID) }},
		{"removed, and has data", func(d *cfs.Device) bool { return d.Removed() && s.holds(d.ID) }},
		{"draining", func(d *cfs.Device) bool { return d.Draining && d.State != cfs.StateOut }},
		{"full", func(d *cfs.Device) bool { return d.Full && d.State != cfs.StateOut }},
	} {
		var names []string
		for _, d := range sorted(s.m.Devices, func(d *cfs.Device) cfs.DeviceID { return d.ID }) {
			if c.is(&d) {
				names = append(names, d.ID.String())
			}
		}
		switch more := len(names) - maxNamed; {
		case len(names) == 1:
			h.add(degraded, "device %s: %s", names[0], c.word)
		case more > 0:
			h.add(degraded, "devices %s and %d more: %s", strings.Join(names[:maxNamed], " "), more, c.word)
		case len(names) > 1:
			h.add(degraded, "devices %s: %s", strings.Join(names, " "), c.word)
		}
	}
}

// count is a number of things.
func count[N int | uint64](n N, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
