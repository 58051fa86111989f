package coherence

import "github.com/claudefs/claudefs/cfs"

// Rights is a set of things that the client may do without the leader.
type Rights uint32

// Rights on attributes and directory entries.
const (
	OwnAttrs     Rights = 1 << iota // the attributes in memory are current
	NoPrivileges                    // the file has neither set-ID bits nor capabilities
	GrantTTL                        // the front end may keep leased answers for a time
	BufferAttrs                     // a change of attributes may return before its commit
	BufferNames                     // so may a change of its entries, or its removal

	// Rights on content.
	OwnContent      // the size and extents in memory are current
	OwnEnd          // no other client can append
	Unshared        // it is not known to be write-shared
	CachePages      // a new handle may use the front end's page cache
	LeasedPages     // a change of the content recalls those pages, even without leased attributes
	KeepPages       // no other client is known to write
	BufferWrites    // a write may return before its commit
	LeaseRanges     // a write may ask for a range lease
	BufferRanges    // a write that range leases cover may return before its commit
	BufferClose     // a close may return before the commit
	CloseBeforeName // a close need not wait for the queued changes of its names

	// Rights on locks.
	LocalLocks      // all locks are granted without a request
	GrantReadLocks  // read locks may be granted under a lock lease
	GrantWriteLocks // so may write locks
)

// Has reports whether r includes all of want.
func (r Rights) Has(want Rights) bool { return r&want == want }

// Conditions are the facts outside the machine that limit its rights.
type Conditions struct {
	Session cfs.SessionID // the current one
	// SessionValid is set while heartbeats guarantee the session's exclusive and range leases.
	SessionValid bool
	// HeartbeatsLate is set if the session may be about to expire.
	HeartbeatsLate bool
	// Epoch is that of the read leases, or 0 if they have expired.
	Epoch uint64
	// Active is set if a handle here has written, or was opened in order to write.
	Active bool
	// NoData is set if the file has no committed data, so that its openers are about to write.
	NoData bool
	// StillAlone is set while the read lease of AloneUnder is neither expired nor recalled.
	StillAlone bool
	// OutcomeUnknown is set while a canceled command may still change the inode.
	OutcomeUnknown bool

	Strict       bool // only an exclusive lease lets writes be buffered
	RangeLeases  bool // the cluster and the client allow them
	LockLeases   bool // the same for those
	ReadOnly     bool // the site or the grant refuses changes to the inode
	Syncing      bool // a snapshot or backup is about to be taken
	CannotStore  bool // devices are full, or too few are up
	MetadataFull bool // the leader refuses new names, and soon any commit
	Closing      bool // the client has begun its last flush
}

// Rights returns what the client may do now.
func (m *Machine) Rights(c *Conditions) Rights {
	// Nothing would commit a change that is buffered behind the last flush.
	const buffering = BufferAttrs | BufferNames | BufferClose | CloseBeforeName
	return m.leaseRights(c) &^ when(c.Closing, buffering)
}

func (m *Machine) leaseRights(c *Conditions) Rights {
	// No later call reports on a close, so it must wait for a commit that may fail.
	r := when(!c.HeartbeatsLate && !c.ReadOnly, CloseBeforeName)
	if c.LockLeases && c.SessionValid {
		r |= GrantReadLocks | when(!c.ReadOnly, GrantWriteLocks)
	}
	if m.leaseState.IsExclusive() && m.lease.Session == c.Session {
		// A snapshot must contain the files that were closed before another client acted on that.
		certain := r.Has(CloseBeforeName) && !c.CannotStore && !c.MetadataFull && !c.Syncing
		return r | when(certain, BufferClose) | m.exclusiveRights(c)
	}
	r |= GrantTTL | when(c.Epoch != 0 && m.contentEpoch == c.Epoch, LeasedPages)
	switch m.sharing {
	case Immutable:
		return r | Unshared | CachePages | KeepPages | LocalLocks
	case Shared:
		r |= when(m.onlyReaders, KeepPages) | when(!m.disturbed && !c.Active && !c.NoData, CachePages)
		r |= when(m.leaseState == Unknown && c.RangeLeases && !c.Strict && !c.CannotStore, LeaseRanges)
	default:
		r |= Unshared | CachePages | KeepPages | when(m.sharing == Alone && c.StillAlone && !c.Strict, BufferWrites)
	}
	ranged := m.ranges.any() && m.ranges.holder == c.Session && c.SessionValid
	return r | when(ranged, BufferRanges|NoPrivileges)
}

func (m *Machine) exclusiveRights(c *Conditions) Rights {
	// Writes are buffered even while the session is in doubt, because close or fsync reports a loss.
	r := OwnEnd | Unshared | CachePages | KeepPages | BufferWrites | when(m.leaseState == Exclusive, GrantTTL)
	if !c.SessionValid || c.OutcomeUnknown {
		return r
	}
	r |= OwnAttrs | OwnContent | when(!c.ReadOnly, BufferAttrs)
	return r | when(!c.ReadOnly && !c.MetadataFull, BufferNames)
}

func when(condition bool, r Rights) Rights {
	if condition {
		return r
	}
	return 0
}
