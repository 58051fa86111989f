package sim

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/claudefs/claudefs/node"
)

// layout is the number of servers, and the number of devices of each.
type layout struct{ Servers, Devices int }

// smallDeviceBytes returns a device size with which a site is cheap to fill. A device reserves
// eight segments of 4 MiB, and the site gets about twelve more.
func (l layout) smallDeviceBytes() int64 {
	return int64(2+4*(8+max(2, 12/(l.Servers*l.Devices)))) << 20
}

// plan describes a run.
type plan struct {
	Seed  uint64
	Sites []layout

	TLS, Encrypt, WriteBehind, Restripe, Scrub bool
	// WriteThrough disables range leases, as in an upgraded cluster.
	WriteThrough bool
	// ShortLog truncates the Raft log often, and SmallDisk leaves no room to retain it. With both,
	// a lagging voter needs a snapshot.
	ShortLog, SmallDisk bool
	DeviceBytes         int64 `json:",omitempty"`
	DiskLatency         time.Duration
	OutAfter            time.Duration
	Hardware            node.Machine `json:",omitzero"` // of each server
	MaxConnections      int          `json:",omitempty"`

	Workloads, Commands, Faults []string // keys of the tables of the same names
	Overlap                     int      // the number of faults that may be active at once
	Duration                    time.Duration
	// Lasting is a fault that persists while progress and health are checked, or "".
	Lasting string

	// The remaining fields need two sites.
	PairWorkloads []string `json:",omitempty"` // keys of pairWorkloads
	Disaster      string   `json:",omitempty"` // a key of disasters; it follows the faults
	ShortJournal  bool     `json:",omitempty"` // a small backlog needs a sync
	SmallPeer     bool     `json:",omitempty"` // the second site has small devices
	Bandwidth     uint64   `json:",omitempty"` // bytes per second between the sites
}

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

func names[T any](table map[string]T) []string { return slices.Sorted(maps.Keys(table)) }

// half returns a random half of the keys, and at least one. A run that leaves things out reaches
// states that they would prevent.
func half[T any](rng *rand.Rand, table map[string]T) []string {
	keep := pick(rng, names(table)...)
	return slices.DeleteFunc(names(table), func(name string) bool { return rng.IntN(2) == 0 && name != keep })
}

func randomPlan(seed uint64) plan {
	rng := rand.New(rand.NewPCG(seed, 1))
	p := plan{
		Seed:        seed,
		Sites:       []layout{pick(rng, []layout{{1, 3}, {2, 2}, {3, 1}, {3, 1}, {3, 2}, {3, 2}, {3, 3}, {4, 1}, {5, 1}}...)},
		DiskLatency: pick(rng, 20*time.Microsecond, 200*time.Microsecond, 3*time.Millisecond),
		OutAfter:    pick(rng, 0, 0, 5*time.Second),
		Workloads:   half(rng, workloads), Commands: half(rng, commands), Faults: half(rng, faults),
		Overlap: 1 + rng.IntN(2), Duration: 30 * time.Second, Lasting: pick(rng, names(faults)...),
	}
	for _, on := range []*bool{&p.TLS, &p.Encrypt, &p.WriteBehind, &p.Restripe, &p.Scrub, &p.ShortLog, &p.SmallDisk} {
		*on = rng.IntN(2) == 0
	}
	if rng.IntN(3) > 0 { // It costs as much as all others together.
		p.leaveOut("fill")
	}
	p.Restripe = p.Restripe || p.has("fill") // Otherwise overwritten data keeps a small site full.
	// Stripes that span both the old and the new device can leave only by being rewritten.
	p.Restripe = p.Restripe || p.has("replace device")
	if rng.IntN(3) == 0 {
		p.Sites = append(p.Sites, pick(rng, []layout{{1, 3}, {2, 1}, {3, 1}}...))
		p.PairWorkloads, p.Disaster = half(rng, pairWorkloads), pick(rng, names(disasters)...)
		p.ShortJournal, p.SmallPeer = rng.IntN(2) == 0, p.has("fill") && rng.IntN(3) > 0
		if !p.has("fill") {
			p.Bandwidth = pick[uint64](rng, 0, 1<<20)
		}
	}
	p.WriteThrough = rng.IntN(5) == 0
	if !p.Restripe && rng.IntN(4) > 0 { // Nothing would repack its files.
		p.leaveOut("packs")
	}
	if rng.IntN(5) < 2 { // They would add a quarter to the cost of a search.
		p.leaveOut("packs")
		p.leaveOut("ranges")
	}
	if !p.TLS {
		p.leaveOut("tenants")
	}
	p.TLS = p.TLS || p.has("tenants")
	if !p.WriteBehind {
		p.leaveOut("shared directory")
	}
	return p
}

// leaveOut removes a workload, unless it is the only one.
func (p *plan) leaveOut(workload string) {
	if len(p.Workloads) > 1 {
		p.Workloads = slices.DeleteFunc(p.Workloads, func(name string) bool { return name == workload })
	}
}

// has reports whether the plan includes a workload, a command or a random fault.
func (p *plan) has(name string) bool {
	return slices.Contains(slices.Concat(p.Workloads, p.PairWorkloads, p.Commands, p.Faults), name)
}

func (p plan) String() string {
	text, _ := json.Marshal(p) // It has no field that can fail.
	return string(text)
}
