package coherence

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// State is what the client knows of other clients' use of an inode.
type State uint8

// The states. The client has the inode's exclusive lease from Exclusive to Returning.
const (
	Unknown   State = iota // other clients may have it open
	Alone                  // no other client has it open, and the leader will report the next
	Shared                 // several clients have it open, and one of them can write
	Ranged                 // Shared, with leases on ranges of its bytes
	Exclusive              // no other client can see or change it
	Idle                   // Exclusive, but the lease is returned unless it is used again
	Recalled               // Exclusive, but the lease is returned once the front end is invalidated
	Returning              // the lease is returned after the dirty data
	Immutable              // it is in a snapshot
)

// IsExclusive reports whether the client has the exclusive lease, and has not begun to return it.
func (s State) IsExclusive() bool { return s >= Exclusive && s <= Recalled }

// HasLease reports whether the leader still counts the client as the exclusive lease's holder.
func (s State) HasLease() bool { return s >= Exclusive && s <= Returning }

// Action is a set of steps that the client must take after an event.
type Action uint16

// The actions.
const (
	InvalidateInode Action = 1 << iota // drop the front end's attributes and pages, and wait
	InvalidateNames                    // the same for a directory's entries
	DrainPages                         // write back and drop the front end's pages in the background
	KeepCache                          // with those steps on a file: write back, but drop nothing
	CommitOld                          // commit the changes that are older than MaxDirtyAge
	CommitRanged                       // commit the data that range leases cover
	CommitAll                          // commit all changes
	Surrender                          // return the exclusive lease after the changes so far
	DropContent                        // discard the extents or the listing
	RequestRange                       // ask the leader for a range lease
	ReturnRanges                       // return the range leases
	AckOpen                            // tell the leader that the file is open for reading
	AckWrites                          // the same for writing, once the commit is done
)

// Has reports whether a includes any of the steps in b.
func (a Action) Has(b Action) bool { return a&b != 0 }

const (
	// MaxDirtyAge is how long a change to an open file stays in memory.
	MaxDirtyAge = 5 * time.Second
	// IdleFile is how long the lease of a closed file is kept without use.
	IdleFile = MaxDirtyAge
	// idleDir is the same for a directory.
	idleDir = 10 * time.Second
	// recheckShared is how often a writer asks whether a file is still shared.
	recheckShared = time.Second
)

// Lease describes an exclusive lease.
type Lease struct {
	Session cfs.SessionID
	Dir     bool
	// Contested is set for a file in a directory that other clients change too. They will probably
	// want the file, so its lease is returned after its last close.
	Contested bool
	// RivalUntil is set for a directory that another client has changed recently. That client may
	// claim the same names, and would not see this one's claims if it were cut off.
	RivalUntil time.Time
	// Content is the version of a file's content at the grant, or 0 if the file is new.
	Content uint64
}

// Machine is the state of one inode. The zero value is in state Unknown.
type Machine struct {
	leaseState State // Exclusive to Returning, or Unknown
	lease      Lease
	lastUsed   time.Time
	idleSince  time.Time

	sharing     State           // Unknown, Alone, Shared or Immutable; a lease takes precedence
	aloneUnder  metacache.Grant // the read lease under which the state is Alone
	confirmed   time.Time       // when the leader last reported the sharing
	onlyReaders bool            // no other client is known to write
	disturbed   bool            // one is known to write, or to have opened the file in order to
	ranges      *ranges         // nil until a write finds the file shared

	// contentEpoch is that of a read lease on the content which has outlasted the attributes, or 0.
	contentEpoch uint64

	locksLostIn cfs.SessionID
	locksLostAt time.Time
}

// New returns the machine of an inode that the client knows nothing about.
func New(i cfs.Ino) Machine {
	if i.IsSnapshot() {
		return Machine{sharing: Immutable}
	}
	return Machine{}
}

// State returns the current state.
func (m *Machine) State() State {
	switch {
	case m.leaseState != Unknown:
		return m.leaseState
	case m.sharing == Shared && m.ranges.any():
		return Ranged
	}
	return m.sharing
}

// Lease returns the exclusive lease. Its session is 0 if there is none.
func (m *Machine) Lease() Lease { return m.lease }

// LastUsed returns when the exclusive lease was last used.
func (m *Machine) LastUsed() time.Time { return m.lastUsed }

// Grant records an exclusive lease. It returns false if the client already has one.
func (m *Machine) Grant(l Lease, now time.Time) bool {
	if m.leaseState != Unknown {
		return false
	}
	m.leaseState, m.lease, m.lastUsed = Exclusive, l, now
	return true
}

// Use postpones the return of an idle lease.
func (m *Machine) Use(now time.Time) { m.lastUsed = now }

// Recall records that the exclusive lease is needed. The caller then calls Return.
func (m *Machine) Recall() Action {
	if m.leaseState.IsExclusive() {
		m.leaseState = Recalled
	}
	if m.lease.Dir {
		return InvalidateInode | InvalidateNames
	}
	return InvalidateInode
}

// Return begins to return the exclusive lease.
func (m *Machine) Return() Action {
	if !m.leaseState.IsExclusive() {
		return 0
	}
	m.leaseState = Returning
	return CommitAll | Surrender
}

// Release records that a session's exclusive lease has ended: it was returned, the inode was
// deleted, or the session has expired.
func (m *Machine) Release(s cfs.SessionID) Action {
	if m.leaseState == Unknown || m.lease.Session != s {
		return 0
	}
	m.leaseState, m.lease = Unknown, Lease{}
	return DropContent
}

// Usage is the input of a Tick.
type Usage struct {
	Busy        bool          // it is open, or has uncommitted changes
	Written     bool          // it has a handle that can write
	FrontEndTTL time.Duration // how long the front end may keep an answer that it has
}

// Tick is the periodic event. An unused lease stays Idle until the front end's TTLs have run out.
func (m *Machine) Tick(now time.Time, u Usage) Action {
	a := m.ranges.tick(now, u.Written)
	idleAt := m.lastUsed.Add(IdleFile)
	if m.lease.Dir {
		idleAt = m.lastUsed.Add(idleDir)
	}
	switch soon := !u.Busy && now.Add(u.FrontEndTTL).After(idleAt); {
	case m.leaseState == Exclusive && soon:
		m.leaseState, m.idleSince = Idle, now
	case m.leaseState == Idle && !soon:
		m.leaseState = Exclusive
	}
	if m.leaseState == Idle && now.After(idleAt) && now.Sub(m.idleSince) >= u.FrontEndTTL {
		return a | m.Return()
	}
	return a | CommitOld
}

// LoseLocks records that a session has expired while it held locks on the inode. It returns false
// if that is already known.
func (m *Machine) LoseLocks(s cfs.SessionID, now time.Time) bool {
	if s <= m.locksLostIn {
		return false
	}
	m.locksLostIn, m.locksLostAt = s, now
	return true
}

// BreakLocks records that another client has taken a lock of the file, although the session goes
// on.
func (m *Machine) BreakLocks(now time.Time) { m.locksLostAt = now }

// LocksLost returns the session of the last LoseLocks, and when the file last lost a lock. Handles
// from before then must not write.
func (m *Machine) LocksLost() (cfs.SessionID, time.Time) { return m.locksLostIn, m.locksLostAt }
