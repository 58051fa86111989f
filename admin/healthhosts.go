package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/healthcheck"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A part is slow if it takes slowFactor times as long as the median of its kind, and also longer
// than any healthy hardware.
const (
	slowFactor    = 10
	slowService   = 10 * time.Millisecond
	slowRoundTrip = 20 * time.Millisecond
	slowRead      = 50 * time.Millisecond
	slowSync      = 20 * time.Millisecond
)

const (
	// brokenSync makes a metadata disk slow whatever its peers take, because most may be as slow.
	brokenSync = 100 * time.Millisecond
	// crashLoop is the number of crashes in an hour from which Health warns.
	crashLoop = 3
)

// criticalWarnings describes the bits of an NVMe drive's critical warning.
var criticalWarnings = []string{
	"few spare blocks", "temperature out of range", "degraded reliability", "read-only media",
	"failed power-loss protection", "read-only persistent memory",
}

// checkHosts warns of servers and drives that work, but not as they should.
func (h *Health) checkHosts(v *survey) {
	h.checkHostSetup(v)
	h.limit("drives' warnings", func() { h.checkDriveAlarms(v) })
	h.limit("slow drives and servers", func() { h.checkSlowServers(v, h.checkSlowDrives(v)) })
	h.limit("slow metadata disks", func() { h.checkSlowMetadataDisks(v) })
	h.limit("crashing servers", func() { h.checkCrashes(v) })
}

func (h *Health) checkSlowMetadataDisks(v *survey) {
	syncs := map[cfs.NodeID]time.Duration{}
	for _, s := range v.servers {
		host := s.Reply.GetHost()
		// Such a sync may have waited for the shards of a device file.
		contended := host.GetLoaded() && slices.ContainsFunc(s.Reply.GetDevices(), (*wirepb.DeviceInfo).GetSharesMetadataDisk)
		if s.Node.Voter && host.GetSyncNs() > 0 && !contended {
			syncs[s.Node.ID] = time.Duration(host.SyncNs)
		}
	}
	slow := map[cfs.NodeID]string{}
	for id, took := range syncs {
		if took >= brokenSync {
			slow[id] = took.Round(time.Millisecond).String()
		}
	}
	eachSlow(syncs, slowSync, func(id cfs.NodeID, comparison string) { slow[id] = comparison })
	for _, id := range slices.Sorted(maps.Keys(slow)) {
		h.report(healthcheck.MetadataDiskSlow, "the metadata disk of node %d is slow: a sync takes %s", id, slow[id])
	}
}

func (h *Health) checkCrashes(v *survey) {
	for _, s := range v.servers {
		if crashes := s.Reply.GetHost().GetCrashes(); crashes >= crashLoop {
			h.report(healthcheck.NodeCrashing, "node %d has crashed %d times in the last hour", s.Node.ID, crashes)
		}
	}
}

// checkHostSetup reports each finding once, because servers are usually installed alike.
func (h *Health) checkHostSetup(v *survey) {
	volatile, lacking := map[string][]cfs.NodeID{}, map[string][]cfs.NodeID{}
	for _, s := range v.servers {
		if storage := string(s.Reply.GetHost().GetVolatileStorage()); storage != "" {
			volatile[storage] = append(volatile[storage], s.Node.ID)
		}
		for _, d := range s.Reply.GetDevices() {
			for _, path := range d.MissingFastPaths {
				lacking[path] = append(lacking[path], s.Node.ID)
			}
		}
	}
	for _, storage := range slices.Sorted(maps.Keys(volatile)) {
		h.report(healthcheck.MetadataVolatile, "the data directory of %s is in memory (%s): a power cut erases it",
			describeNodes(volatile[storage]), printable.Escape(storage))
	}
	for _, path := range slices.Sorted(maps.Keys(lacking)) {
		h.report(healthcheck.FastPathMissing, "drives of %s run without %s", describeNodes(slices.Compact(lacking[path])), printable.Escape(path))
	}
}

func (h *Health) checkDriveAlarms(v *survey) {
	for _, s := range v.servers {
		for _, d := range s.Reply.GetDevices() {
			if d.CriticalWarning == 0 {
				continue
			}
			var causes []string
			for bit, cause := range criticalWarnings {
				if d.CriticalWarning&(1<<bit) != 0 {
					causes = append(causes, cause)
				}
			}
			h.report(healthcheck.DeviceAlarm, "device %v (%s) reports a critical SMART warning: %s", cfs.DeviceID(d.Id), printable.Quote(d.Path),
				cmp.Or(strings.Join(causes, ", "), fmt.Sprintf("%#x", d.CriticalWarning)))
		}
	}
}

// checkSlowDrives returns the servers that have a slow drive.
func (h *Health) checkSlowDrives(v *survey) map[cfs.NodeID]bool {
	times, paths, affected := map[cfs.DeviceID]time.Duration{}, map[cfs.DeviceID]string{}, map[cfs.NodeID]bool{}
	for _, s := range v.servers {
		for _, d := range s.Reply.GetDevices() {
			if id := cfs.DeviceID(d.Id); d.ServiceNs > 0 && !d.Failed {
				times[id], paths[id] = time.Duration(d.ServiceNs), d.Path
			}
		}
	}
	eachSlow(times, slowService, func(id cfs.DeviceID, comparison string) {
		affected[id.Node()] = true
		h.report(healthcheck.DeviceSlow, "device %v (%s) is slow: an operation takes %s", id, printable.Quote(paths[id]), comparison)
	})
	return affected
}

func (h *Health) checkSlowServers(v *survey, hasSlowDrive map[cfs.NodeID]bool) {
	reads, trips, quiet := map[cfs.NodeID]time.Duration{}, map[cfs.NodeID]time.Duration{}, map[cfs.NodeID]bool{}
	reported := map[cfs.NodeID][]time.Duration{}
	for _, s := range v.servers {
		host := s.Reply.GetHost()
		quiet[s.Node.ID] = host != nil && !host.Loaded
		if host.GetReadNs() > 0 && !hasSlowDrive[s.Node.ID] {
			reads[s.Node.ID] = time.Duration(host.ReadNs)
		}
		for _, trip := range host.GetRoundTrips() {
			if id := cfs.NodeID(trip.Node); trip.Ns > 0 {
				reported[id] = append(reported[id], time.Duration(trip.Ns))
			}
		}
	}
	for id, times := range reported {
		if len(times) > 1 { // A single slow round trip may be the fault of its other end.
			trips[id] = slices.Min(times)
		}
	}
	eachSlow(reads, slowRead, func(id cfs.NodeID, comparison string) {
		h.report(healthcheck.NodeSlow, "node %d is slow: a single read takes %s", id, comparison)
	})
	eachSlow(trips, slowRoundTrip, func(id cfs.NodeID, comparison string) {
		if quiet[id] { // Otherwise the pings may have waited in a queue.
			h.report(healthcheck.NodeSlow, "node %d is slow: a round trip to it takes %s", id, comparison)
		}
	})
}

// eachSlow calls report for the slow parts, in order.
func eachSlow[ID cmp.Ordered](times map[ID]time.Duration, least time.Duration, report func(id ID, comparison string)) {
	if len(times) < 2 {
		return
	}
	median := slices.Sorted(maps.Values(times))[(len(times)-1)/2]
	for _, id := range slices.Sorted(maps.Keys(times)) {
		if times[id] >= max(least, slowFactor*median) {
			report(id, fmt.Sprintf("%v, against %v for its peers", times[id].Round(time.Millisecond), median.Round(time.Microsecond)))
		}
	}
}
