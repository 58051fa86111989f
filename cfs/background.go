package cfs

import "time"

// ScanKind identifies a kind of background scan. The kinds that are running get equal shares of the
// time that the leader spends on scans.
type ScanKind uint8

// The kinds of scans.
const (
	// ScanReclaim compares all shards of a device with the stripe table, to find garbage.
	ScanReclaim ScanKind = iota + 1
	// ScanMissing compares the stripes of a device's groups with the device, to find lost shards.
	ScanMissing
	// ScanUrgent is one of these that something waits for: a slot has moved, a device is full or
	// damaged, or an administrator has asked.
	ScanUrgent
	// ScanRestripe reads all extents, to find data that is worth rewriting.
	ScanRestripe
	// ScanRelocate reads all extents, to find shared stripes that must leave their groups.
	ScanRelocate
	// ScanSpace reads all stripes, to find out what holds the space. The leader runs it itself.
	ScanSpace
	scanKindEnd
)

// Valid reports whether this version knows k.
func (k ScanKind) Valid() bool { return k >= ScanReclaim && k < scanKindEnd }

// String returns the name that status shows.
func (k ScanKind) String() string {
	if !k.Valid() {
		return "unknown"
	}
	return [...]string{"reclaim", "repair", "urgent", "restripe", "relocate", "space"}[k-ScanReclaim]
}

// Scan is the progress of the scans of one kind. The unit of Done and Total depends on the kind.
type Scan struct {
	Kind        ScanKind
	Done, Total uint64
}

// Pause returns how long a scan must wait after a page whose query took latency. Under a leader of
// release 0.3.0, each scanner limits itself to a tenth of the time.
func (a *Answer) Pause(latency time.Duration) time.Duration {
	if a.PauseUS == 0 {
		return 9 * latency
	}
	return time.Duration(min(a.PauseUS, uint64(time.Hour.Microseconds()))) * time.Microsecond
}

// MaxSubscribed bounds the groups of a Subscription.
const MaxSubscribed = 64 << 10

// Subscription restricts the delete feed to the groups of which a server has shards. The leader
// remembers each server's last one, so later queries send only the ID.
type Subscription struct {
	ID     uint64 // not 0, and different for each set of groups
	Listed bool   // Groups is set
	Groups []PGID
}
