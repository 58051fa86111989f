package fsck

import (
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// MaxExamples limits the examples of each kind of fault in a report.
	MaxExamples = 20
	// MaxFaults is the number of faults at which a check stops early.
	MaxFaults = 10000
)

// Kind classifies a fault.
type Kind string

// The kinds of faults. The values are stable.
const (
	NotChecked     Kind = "not_checked" // a server or device did not respond
	Inconsistent   Kind = "state"       // the tables of a metadata replica contradict each other
	Unreadable     Kind = "unreadable"  // a stripe has too few shards to be read
	Missing        Kind = "missing"     // a shard is not on its device
	Mismatched     Kind = "differs"     // a shard's length, group or epoch does not match its stripe
	UnknownGroup   Kind = "no_group"    // a stripe's group is not in the cluster map
	DuplicateGroup Kind = "twice"       // a stripe is in two groups
	Unrepaired     Kind = "unrepaired"  // a server has not been able to repair a damaged shard
	Misplaced      Kind = "stray"       // a shard is on a device that its stripe does not use
	Unreferenced   Kind = "debris"      // a shard's stripe does not exist and never will
)

// kinds lists the kinds in the order of a report.
var kinds = []struct {
	kind        Kind
	description string
}{
	{NotChecked, "not checked"},
	{Inconsistent, "inconsistencies in a metadata replica"},
	{Unreadable, "stripes with too few shards to be read"},
	{Missing, "missing shards"},
	{Mismatched, "shards that do not match their stripe"},
	{UnknownGroup, "stripes in unknown groups"},
	{DuplicateGroup, "stripes in two groups"},
	{Unrepaired, "damaged shards that are not repaired"},
	{Misplaced, "misplaced shards, which only take space"},
	{Unreferenced, "unreferenced shards, which only take space"},
}

// Description returns a heading for the faults of this kind.
func (k Kind) Description() string {
	for _, e := range kinds {
		if e.kind == k {
			return e.description
		}
	}
	return string(k)
}

// surplus reports whether faults of this kind only waste space.
func (k Kind) surplus() bool { return k == Unreferenced || k == Misplaced }

// Fault summarizes the faults of one kind.
type Fault struct {
	Kind     Kind     `json:"kind"`
	Count    uint64   `json:"count"`
	Examples []string `json:"examples"` // at most MaxExamples
}

// Reduced counts the readable stripes that lack shards because a device is unavailable or is being
// backfilled.
type Reduced struct {
	Stripes     uint64 `json:"stripes"`
	DataBytes   uint64 `json:"data_bytes"`
	MostMissing int    `json:"most_gone"` // shards that the worst stripe lacks
}

// ReclaimState says what a check did about the hold that "cfs server recover" puts on reclaim. It
// is empty if there was no hold.
type ReclaimState string

// The outcomes for a hold on reclaim.
const (
	ReclaimHeld     ReclaimState = "held"
	ReclaimReleased ReclaimState = "released"
)

// Report is the result of a check. Except for Passes, Reclaim and MovedSlots, it covers the last
// pass.
type Report struct {
	Clean     bool         `json:"clean"`
	Complete  bool         `json:"complete"` // false if the check stopped at MaxFaults
	Passes    int          `json:"passes"`
	Inodes    uint64       `json:"inodes"`
	Extents   uint64       `json:"extents"`
	Stripes   uint64       `json:"stripes"`
	DataBytes uint64       `json:"data_bytes"` // in stripes, without parity
	Shards    uint64       `json:"shards"`
	Pending   uint64       `json:"pending_shards"` // of stripes that may still be committed
	Devices   int          `json:"devices"`        // whose shards were listed
	Replicas  int          `json:"replicas"`       // whose tables were checked
	Reduced   Reduced      `json:"reduced"`
	Reclaim   ReclaimState `json:"reclaim,omitempty"`
	Faults    []Fault      `json:"faults"`
	Notes     []string     `json:"notes"` // servers that were skipped and are not needed
	// MovedSlots counts the slots that were given to the device that holds their shards.
	MovedSlots int `json:"moved_slots,omitempty"`
	// Resumed is set if the report includes the results of an interrupted check.
	Resumed bool `json:"resumed,omitempty"`
}

// Err returns nil if the cluster is clean. Otherwise the error is of kind cfs.Corrupt only if data
// or metadata is damaged, and of kind cfs.Unavailable if something could not be checked.
func (r *Report) Err() error {
	var surplus, unchecked, unreadable, damage uint64
	for _, f := range r.Faults {
		switch {
		case f.Kind.surplus():
			surplus += f.Count
		case f.Kind == NotChecked:
			unchecked += f.Count
		case f.Kind == Unreadable:
			unreadable += f.Count
		default:
			damage += f.Count
		}
	}
	switch {
	case r.Clean:
		return nil
	case damage == 0 && unreadable > 0 && unchecked > 0:
		// Their shards may be whole on the devices that did not respond, as just after a restart.
		return cfs.Errorf("", cfs.Unavailable, "%s could not be checked, and %s cannot be read at present",
			units.Count(unchecked, "item"), units.Count(unreadable, "stripe"))
	case damage+unreadable > 0:
		return cfs.Errorf("", cfs.Corrupt, "%s", units.Count(damage+unreadable, "fault"))
	case unchecked > 0:
		return cfs.Errorf("", cfs.Unavailable, "%s could not be checked", units.Count(unchecked, "item"))
	}
	return fmt.Errorf(`found %s and no damage; "cfs admin fsck --wait 1m" reclaims the space`, units.Count(surplus, "unreferenced shard"))
}

// safeToReclaim reports whether everything was checked and every stripe can be read. Otherwise a
// shard that looks unreferenced may be the last copy of some data.
func (r *Report) safeToReclaim() bool {
	unsafe := func(f Fault) bool { return !f.Kind.surplus() && f.Kind != Missing && f.Kind != Unrepaired }
	return r.Complete && !slices.ContainsFunc(r.Faults, unsafe)
}
