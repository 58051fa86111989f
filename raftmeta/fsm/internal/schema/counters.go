package schema

import "github.com/claudefs/claudefs/internal/repl"

// The names under PrefixCounter. Each value is an 8-byte number, and absent means 0.
const (
	Applied     = "applied"     // log index of the last entry
	Stamp       = "stamp"       // highest time stamp applied since the last cfs.OpResetTime, in ns
	Level       = "level"       // feature level; absent at cfs.LevelBase
	MapVersion  = "map-version" // log index of the last change to the cluster map
	NextIno     = "next-ino"    // counter part of the next inode number
	NextPG      = "next-pg"
	NextSession = "next-session"
	FeedFirst   = "feed-first"   // position of the oldest row in the delete feed
	FeedNext    = "feed-next"    // position of its next row
	InlineBytes = "inline-bytes" // in inline extents
	RawBytes    = "raw-bytes"    // in all shards of all stripes
	Inodes      = "inodes"
	Links       = "links" // link IDs assigned so far
	Locks       = "locks" // rows, including those that await deletion
	Sessions    = "sessions"
	Backups     = "backups"
)

// Set by cfs.OpCheckpoint.
const (
	FeedExtra       = "feed-extra"       // rows that the delete feed may have beyond the fixed limit
	RestripeSweep   = "restripe-sweep"   // inode at which the restriper's sweep resumes
	RelocationSweep = "relocation-sweep" // the same for relocation
)

// The history of Stamp, from cfs.LevelSafeguards on.
const (
	HighestStamp = "highest-stamp" // before any cfs.OpResetTime
	Outages      = "outages"       // a byte string; see EncodeOutages
)

// Absences; see cfs.ReplayStep.
const (
	Absences = "absences" // sessions that have one
	// Watermark is the log index up to which an absent session may know inodes, or 0 without one.
	Watermark = "absence-watermark"
	// RemovalQueues counts the sessions that have a RemovalQueue.
	RemovalQueues = "removal-queues"
	// ReadOnlyChanged is the log index at which ReadOnly last changed during an absence.
	ReadOnlyChanged = "read-only-changed"
)

// These values are byte strings. The last two are absent once their migration is complete.
const (
	ClusterID = "cluster"
	Identity  = "identity"  // 16 random bytes; absent if formed below cfs.LevelLayouts
	Unindexed = "unindexed" // key of the first entry that may lack its index row
	Unlinked  = "unlinked"  // key of the first entry that may lack its link
)

// Settings; see cfs.Settings and cfs.Encryption.
const (
	Redundancy     = "redundancy"
	AutoRedundancy = "auto-redundancy"
	ReclaimHeld    = "reclaim-held"
	Recoveries     = "recoveries"
	ReadOnly       = "read-only"
	BufferShared   = "buffer-shared-writes"
	Site           = "site"         // site number plus one, if the cluster is replicated
	InlineLimit    = "inline-limit" // set by cfs.OpSetInlineLimit
	CurrentDataKey = "data-key"     // also the highest
	FirstGroup     = "first-group"
	KeyReserve     = "key-reserve"
)

// Access rules; see cfs.AccessSummary.
const (
	AccessVersion = "access-version"
	Unlisted      = "unlisted-revocations"
)

// The journal.
const (
	JournalNeed    = "journal-need"     // lowest log index that a consumer needs, or 0
	JournalNext    = "journal-next"     // number of the next change
	JournalEnd     = "journal-end"      // bytes of all changes so far
	JournalTail    = "journal-tail"     // log index of the oldest row
	JournalTailSeq = "journal-tail-seq" // its number
	JournalTailPos = "journal-tail-pos" // bytes of all changes before it
)

// Volumes and snapshots.
const (
	Volumes        = "volumes"         // besides the root
	LastVolume     = "last-volume"     // highest ID so far
	Quotas         = "quotas"          // volumes that have one
	OwnerVolumes   = "owner-volumes"   // volumes that count usage by owner
	VolumesVersion = "volumes-version" // see cfs.VolumeSummary
	Snapshots      = "snapshots"
	NewestSnapshot = "newest-snapshot" // its ID
	LastSlot       = "last-slot"       // snapshot slot that was assigned last
	// NewestFull is the newest snapshot that includes scratch volumes. It may be 0 if that is older
	// than all of them.
	NewestFull = "newest-full-snapshot"
	// Relabelling is the volume whose tree is being walked. It is AnyVolume for trees that
	// replication has moved between volumes.
	Relabelling = "relabelling"
)

// Replication.
const (
	Pairing      = "pairing" // repl.Config.Pairing
	Tombstones   = "tombstones"
	SetAside     = "set-aside"
	Conflicts    = "conflicts"     // in the list; see also ConflictsOf
	Condition    = "condition"     // repl.Condition
	RewoundIndex = "rewound-index" // log index that the site was last taken back to
	// LostFrom is the hybrid clock after that index. It is absent unless the peer may have later
	// writes of this site that the sites have not compared yet.
	LostFrom = "lost-from"
	// HybridClock is the Time of the last version. It is separate from Stamp, which sets ctimes and
	// expires tokens, so that another site's clock cannot affect those.
	HybridClock = "hybrid-clock"

	// These are the fields of repl.PolicyState.
	PolicyEpoch    = "policy-epoch"
	PolicyChanges  = "policy-changes"
	PolicyDoubt    = "policy-doubt"
	PolicyOutdated = "policy-outdated"
)

// CounterKey returns the key of a counter.
func CounterKey(name string) []byte {
	k := make([]byte, 1, stackKeyBytes)
	k[0] = PrefixCounter
	return append(k, name...)
}

// ConflictsOf returns the name of the counter for a kind of conflict.
func ConflictsOf(k repl.ConflictKind) string { return Conflicts + "-" + k.String() }
