package main

import (
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	layouts "github.com/claudefs/claudefs/internal/layout"
)

// warnFullPercent is the share of used space from which status warns.
const warnFullPercent = 80

// layoutDoc describes how full stripes are stored when all devices are up.
type layoutDoc struct {
	Geometry        string `json:"geometry"` // empty if the devices allow none
	SurvivesNodes   int    `json:"survives_nodes"`
	SurvivesDevices int    `json:"survives_devices"`
	Current         string `json:"current_geometry"` // of new stripes now; empty if writes are blocked
}

func newLayoutDoc(s *state) layoutDoc {
	var d layoutDoc
	if target := layouts.Target(s.m); target.OK() {
		p := target.Protection()
		d.Geometry, d.SurvivesNodes, d.SurvivesDevices = target.Geometry.String(), p.Nodes, p.Devices
	}
	if current, _ := layouts.Current(s.m); current.OK() {
		d.Current = current.Geometry.String()
	}
	return d
}

// line returns the layout as status prints it.
func (d *layoutDoc) line() string {
	if d.Geometry == "" {
		return "none: too few devices"
	}
	text := fmt.Sprintf("%s, survives the loss of %s", d.Geometry, cfs.Protection{Nodes: d.SurvivesNodes, Devices: d.SurvivesDevices})
	if d.SurvivesDevices == 0 {
		text = d.Geometry + ", no redundancy"
	}
	if d.Current != "" && d.Current != d.Geometry {
		text += "; new data is written as " + d.Current
	}
	return text
}

// writes reports why the cluster accepts no file data, if it does not.
func (h *healthDoc) writes(s *state) {
	total, free := s.reply.Statfs.GetTotalBytes(), s.reply.Statfs.GetFreeBytes()
	switch reason := layouts.Blocked(s.m); {
	case reason != "":
		h.add(critical, "writes blocked: %s", reason)
	case total > 0 && layouts.Exhausted(free, total):
		h.add(critical, "writes blocked: the cluster is full")
	case !slices.ContainsFunc(s.m.Groups, func(g cfs.PG) bool { return g.Writable }):
		h.add(critical, "writes blocked: no placement group is writable")
	case total > 0 && free*100 <= total*(100-warnFullPercent):
		h.warn("the cluster is %s full", cli.Percent(total-free, total))
	}
}

// risks warns of configurations that work but tolerate less than an administrator may expect.
func (h *healthDoc) risks(s *state) {
	target := layouts.Target(s.m)
	if target.OK() && target.Geometry.M == 0 {
		h.warn("no redundancy: losing a device loses data")
	}
	var weakBytes uint64
	weakest := target.Protection()
	for i := range s.m.Groups {
		g := &s.m.Groups[i]
		if p, use := g.Protection(), s.usage[g.ID]; use.Stripes > 0 && p.Less(target.Protection()) {
			weakBytes += dataBytes(g, use)
			if p.Less(weakest) {
				weakest = p
			}
		}
	}
	switch {
	case weakBytes > 0 && weakest.Devices == 0:
		h.warn("%s of data has no redundancy until it is restriped", cli.Size(weakBytes))
	case weakBytes > 0:
		h.warn("%s of data survives only the loss of %s until it is restriped", cli.Size(weakBytes), weakest)
	}
	voters := slices.DeleteFunc(slices.Clone(s.m.Nodes), func(n cfs.Node) bool { return !n.Voter })
	switch len(voters) {
	case 1:
		h.warn("1 voter: the only copy of the metadata is in the data directory of node %d", voters[0].ID)
	case 2:
		h.warn(`2 voters: losing either one loses quorum, until it returns or you run "cfs server recover"`)
	}
	if s.m.Settings.ReclaimHeld {
		h.warn(`reclaim is held after a recovery: unreferenced shards keep their space until you run "cfs admin fsck"`)
	}
}

// dataBytes returns the file data that a group's stripes hold.
func dataBytes(g *cfs.PG, use cfs.GroupUsage) uint64 {
	return use.RawBytes / uint64(g.Geometry.Total()) * uint64(g.Geometry.K)
}

// holdsOnlyCopy reports whether a device stores stripes that have no parity.
func (s *state) holdsOnlyCopy(id cfs.DeviceID) bool {
	return slices.ContainsFunc(s.m.Groups, func(g cfs.PG) bool {
		return g.Geometry.M == 0 && s.usage[g.ID].Stripes > 0 && g.Slots[0].Device == id
	})
}
