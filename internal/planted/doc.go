// Package planted is faults that are put into programs on purpose, to prove that they are
// seen: wrong answers by the tests of linearizability, slowdowns by the gate. They exist in
// binaries built with the tag "planted" alone: in all others Is is false to the compiler, and
// the code is gone.
package planted

import "time"

// The faults.
const (
	// StaleRead answers queries whether this node leads or not.
	StaleRead = "stale-read"
	// DroppedReply forgets the reply of a command at once: a retry is carried out again.
	DroppedReply = "dropped-reply"
	// LeaseIgnored makes changes without waiting for the leases that they conflict with.
	LeaseIgnored = "lease-ignored"
	// LogNotSynced acknowledges Raft log entries without syncing them.
	LogNotSynced = "log-not-synced"
	// RenameRace makes a client trust the cached source of a rename after its lease was recalled.
	RenameRace = "rename-race"
	// RangeIgnored answers reads without recalling other sessions' range leases.
	RangeIgnored = "range-ignored"
	// AttrsKept acknowledges a recall without invalidating the kernel's attributes of a closed file.
	AttrsKept = "attrs-kept"
	// EntryKept acknowledges a recall without invalidating the kernel's directory entry.
	EntryKept = "entry-kept"
	// PagesKept acknowledges a recall without dropping the kernel's pages of an open file.
	PagesKept = "pages-kept"
	// ReplayUnchecked applies the changes of a session that was absent without looking for conflicts.
	ReplayUnchecked = "replay-unchecked"
	// SlowDevice makes every write of a device take [Late] longer.
	SlowDevice = "slow-device"
	// WireAllocates makes a frame's memory anew for each frame.
	WireAllocates = "wire-allocates"
)

// Late is how much longer a slow device takes.
const Late = 100 * time.Millisecond

// Env is the environment variable that names the fault of a server.
const Env = "CLAUDEFS_PLANTED"
