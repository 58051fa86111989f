package sim

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/test/internal/release"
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
	// Networks gives the servers two networks for shards, and adds the fault "cut path".
	Networks bool `json:",omitempty"`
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
	MaxLeases           int          `json:",omitempty"`
	// Ballast is that of node.Config, for scenarios with unequal devices.
	Ballast func(cfs.DeviceID) (capacity, used uint64) `json:"-"`
	// Level, if set, is the feature level at the start. The sites are upgraded during the faults.
	Level cfs.Level `json:",omitempty"`
	// RowTime is how long a state machine takes for a row. Without it, the log has no backlog.
	RowTime time.Duration `json:",omitempty"`
	// ClockOffset is added to the clocks of all servers, so that a scenario can make old files.
	ClockOffset time.Duration `json:",omitempty"`

	Mounts       int   // at each site; the default and the minimum is 4
	ClientMemory int64 // the default is smallClient
	// Library replaces the mounts with programs that link the client. Unlike a system call, it
	// returns the cause of an error.
	Library           bool `json:",omitempty"`
	Strict, OldKernel bool `json:",omitempty"`
	CommitOnClose     bool `json:",omitempty"`
	// See simkernel.Config.
	RequestTime, RequestDelay, ReplyDelay time.Duration
	// ExposeKnownFaults disables the allowances that hide limits of the kernel.
	ExposeKnownFaults bool `json:",omitempty"`

	Workloads, Commands, Faults []string // keys of the tables of the same names
	Overlap                     int      // the number of faults that may be active at once
	Duration                    time.Duration
	// Lasting is a fault that persists while progress and health are checked, or "".
	Lasting string
	// Outage is how long a group of mounts is cut off after the faults, or 0.
	Outage time.Duration `json:",omitempty"`

	// The remaining fields need two sites.
	PairWorkloads []string `json:",omitempty"` // keys of pairWorkloads
	Disaster      string   `json:",omitempty"` // a key of disasters; it follows the faults
	ShortJournal  bool     `json:",omitempty"` // a small backlog needs a sync
	SmallPeer     bool     `json:",omitempty"` // the second site has small devices
	Bandwidth     uint64   `json:",omitempty"` // bytes per second between the sites

	SeparatePolicies bool   `json:",omitempty"` // at the start, as after an upgrade
	IDMap            string `json:",omitempty"` // for scenarios; checkTrees cannot translate IDs
}

func (p *plan) idMap() []byte {
	if p.IDMap == "" {
		return nil
	}
	return []byte(p.IDMap)
}

// startsShared reports whether the plan starts with two sites that share their policies.
func (p *plan) startsShared() bool {
	return len(p.Sites) == 2 && !p.SeparatePolicies && (p.Level == 0 || p.Level >= cfs.LevelSharedPolicies)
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
	for _, on := range []*bool{&p.TLS, &p.Encrypt, &p.Restripe, &p.Scrub, &p.ShortLog, &p.SmallDisk} {
		*on = rng.IntN(2) == 0
	}
	if rng.IntN(3) > 0 { // It costs as much as all others together.
		p.leaveOut("fill")
	}
	p.Restripe = p.Restripe || p.has("fill") // Otherwise overwritten data keeps a small site full.
	if rng.IntN(3) == 0 {
		p.Sites = append(p.Sites, pick(rng, []layout{{1, 3}, {2, 1}, {3, 1}}...))
		p.PairWorkloads, p.Disaster = half(rng, pairWorkloads), pick(rng, names(disasters)...)
		p.ShortJournal, p.SmallPeer = rng.IntN(2) == 0, p.has("fill") && rng.IntN(3) > 0
		if !p.has("fill") {
			p.Bandwidth = pick[uint64](rng, 0, 1<<20)
		}
	}
	p.pickMounts(rng)
	p.pickLevel(rng)
	if rng.IntN(3) > 0 || p.has("fill") || p.Bandwidth > 0 {
		p.leaveOut("large files")
	}
	p.WriteThrough = rng.IntN(5) == 0
	if !p.Restripe && rng.IntN(4) > 0 { // Nothing would repack its files.
		p.leaveOut("packs")
	}
	if rng.IntN(5) < 2 { // They would add a quarter to the cost of a search.
		p.leaveOut("packs")
		p.leaveOut("ranges")
	}
	p.leaveOut(pick(rng, "nfs", "s3"))
	p.pickPolicies(rng)
	if !p.TLS {
		p.leaveOut("tenants")
	}
	if !p.WriteBehind {
		p.leaveOut("shared directory")
	}
	if len(p.Workloads) == 0 {
		p.Workloads = []string{"regions"}
	}
	p.pickOutage(rng)
	p.MaxLeases = pick(rng, 0, 0, 0, 0, 200, 600) // With a small limit, the leader keeps shedding.
	p.RowTime = pick(rng, 0, time.Microsecond, 40*time.Microsecond)
	p.Networks = rng.IntN(3) == 0
	return p
}

// pickPolicies gives the workload "policies" what it needs, and separates some other pairs.
func (p *plan) pickPolicies(rng *rand.Rand) {
	if !p.startsShared() {
		p.PairWorkloads = slices.DeleteFunc(p.PairWorkloads, func(name string) bool { return name == "policies" })
	} else if p.has("policies") {
		p.TLS = true
	} else {
		p.SeparatePolicies = rng.IntN(3) == 0
	}
}

// pickOutage prefers short cuts, because an idle cluster costs CPU time too.
func (p *plan) pickOutage(rng *rand.Rand) {
	seconds := pick(rng, 0, 0, 0, 0, 5+rng.IntN(7), 12+rng.IntN(10), 12+rng.IntN(10), 12+rng.IntN(10))
	if rng.IntN(16) == 0 {
		seconds = pick(rng, 22+rng.IntN(100), 22+rng.IntN(100), 120+rng.IntN(480), 600)
	}
	p.Outage = time.Duration(seconds) * time.Second
}

// longestDelay is how long a thread may wait for a CPU: one period of a control group's CPU quota.
const longestDelay = 100 * time.Millisecond

// pickMounts prefers the defaults of a mount.
func (p *plan) pickMounts(rng *rand.Rand) {
	p.Mounts = pick(rng, 4, 4, 4, 4, 6, 16/len(p.Sites))
	p.ClientMemory = pick[int64](rng, smallClient, largeClient)
	p.WriteBehind, p.Strict, p.OldKernel = rng.IntN(4) > 0, rng.IntN(10) == 0, rng.IntN(6) == 0
	p.ReplyDelay = pick(rng, 0, 300*time.Microsecond, 4*time.Millisecond, 20*time.Millisecond, longestDelay, longestDelay)
	p.RequestDelay = pick(rng, 0, p.ReplyDelay, p.ReplyDelay, p.ReplyDelay, longestDelay)
	p.CommitOnClose = rng.IntN(12) == 0
	if p.Library = rng.IntN(10) == 0; p.Library {
		p.leaveOut("mappings")
	}
}

// canUpgrade reports whether each site can start at a lower level, which its first leader learns
// from another server.
func (p *plan) canUpgrade() bool {
	return !slices.ContainsFunc(p.Sites, func(l layout) bool { return l.Servers == 1 })
}

// pickLevel starts some runs at the level of a release, if this build has a higher one.
func (p *plan) pickLevel(rng *rand.Rand) {
	if rng.IntN(3) > 0 || !p.canUpgrade() {
		return
	}
	var levels []cfs.Level
	for _, r := range release.All() {
		if r.Level < cfs.MaxLevel && (len(p.Sites) == 1 || r.Level >= cfs.LevelReplication) {
			levels = append(levels, r.Level)
		}
	}
	p.Level = pick(rng, levels...)
	p.Encrypt = p.Encrypt && p.Level >= cfs.LevelVolumes
	needs := map[string]cfs.Level{"nfs": cfs.LevelGateways, "s3": cfs.LevelObjects, "tenants": cfs.LevelTenants, "data set": cfs.LevelVolumes}
	p.Workloads = slices.DeleteFunc(p.Workloads, func(name string) bool { return p.Level < needs[name] })
}

func (p *plan) leaveOut(workload string) {
	p.Workloads = slices.DeleteFunc(p.Workloads, func(name string) bool { return name == workload })
}

// has reports whether the plan includes a workload, a command or a random fault.
func (p *plan) has(name string) bool {
	return slices.Contains(slices.Concat(p.Workloads, p.PairWorkloads, p.Commands, p.Faults), name)
}

// override replaces the fields that a JSON object names.
func (p *plan) override(fields string) error {
	decoder := json.NewDecoder(strings.NewReader(fields))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(p); err != nil {
		return err
	}
	switch {
	case len(p.Sites) < 1 || len(p.Sites) > 2 || p.Mounts < 4:
		return errors.New("want one or two Sites, and at least four Mounts")
	case p.Duration < time.Second || min(p.ReplyDelay, p.RequestDelay, p.RequestTime, p.DiskLatency, p.Outage) < 0:
		return errors.New("want times in nanoseconds: none negative, and a Duration of a second or more")
	case p.Level != 0 && !p.canUpgrade():
		return errors.New("a Level other than 0 needs two servers at each site")
	case len(p.Sites) == 2 && p.has("policies") && !(p.TLS && p.startsShared()):
		return errors.New(`the workload "policies" needs TLS and shared policies`)
	case p.has(""):
		return errors.New("a list has an empty name")
	}
	if len(p.Sites) == 1 {
		p.PairWorkloads, p.Disaster = nil, ""
	}
	if p.Library {
		p.leaveOut("mappings")
	}
	return errors.Join(
		allKnown(workloads, p.Workloads...), allKnown(pairWorkloads, p.PairWorkloads...), allKnown(commands, p.Commands...),
		allKnown(faults, p.Faults...), allKnown(faults, p.Lasting), allKnown(disasters, p.Disaster),
	)
}

func allKnown[T any](table map[string]T, keys ...string) error {
	for _, key := range keys {
		if _, ok := table[key]; !ok && key != "" {
			return fmt.Errorf("unknown name %q: want one of %q", key, names(table))
		}
	}
	return nil
}

func (p plan) String() string {
	text, _ := json.Marshal(p) // It has no field that can fail.
	return string(text)
}

func TestPlansStartAtEveryReleaseWithLongDelays(t *testing.T) {
	type start struct {
		level cfs.Level
		sites int
	}
	seen := map[start]bool{}
	for seed := range uint64(2000) {
		if p := randomPlan(seed); min(p.RequestDelay, p.ReplyDelay) >= 100*time.Millisecond {
			seen[start{cmp.Or(p.Level, cfs.MaxLevel), len(p.Sites)}] = true
		}
	}
	for _, r := range release.All() {
		if !seen[start{r.Level, 1}] {
			t.Errorf("no plan starts one site at the level of %s", r.Version)
		}
		if got, want := seen[start{r.Level, 2}], r.Level >= cfs.LevelReplication; got != want {
			t.Errorf("plans start two sites at the level of %s: %t, want %t", r.Version, got, want)
		}
	}
}
