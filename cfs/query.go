package cfs

// QueryKind identifies a read of the replicated state.
type QueryKind uint8

// The queries. Braces name the fields of Query that each reads, and a colon those of Answer that it
// sets.
const (
	// QueryLookup finds a name {Dir, Name}: Attr is the inode's, Dir the parent's.
	QueryLookup QueryKind = iota + 1
	// QueryGetAttr {Ino}. With {Session, Open}, the session keeps the inode from now on; see Ino.Kept.
	QueryGetAttr
	// QueryReadDir lists names after Name {Dir, Name: "" for the start, Limit, WithAttrs, ByCookie,
	// RecallIdle, Names}.
	QueryReadDir
	// QueryReadlink {Ino}: Value is the target.
	QueryReadlink
	// QueryGetXattr {Ino, Name}: Value.
	QueryGetXattr
	// QueryListXattr {Ino}: Names.
	QueryListXattr
	// QueryExtents lists the extents that overlap [Off, End) {Ino, Off, End, Limit}.
	QueryExtents
	// QueryStatfs is the space of the file system. With {Ino} it is limited by the quotas of the
	// inode's volume, and Room and Attr.Volume are set. Room includes the quotas of a regular
	// file's owners or, with {WithAttrs}, those of {Cred}.
	QueryStatfs
	// QueryMap is the cluster's layout.
	QueryMap
	// QueryFeed lists freed stripes after position Off, at most Limit. The list is complete from
	// position Next.Off to Next.End; a server of release 0.3.0 sets neither. With {Subscription} it
	// has only those groups and waits up to {WaitMS} for an entry. It is Stale if the groups are not
	// listed and the leader does not remember them.
	QueryFeed
	// QueryStripes lists the stripe table of a group after a stripe {PG, Stripe: zero for the
	// start, Limit}: Stripes.
	QueryStripes
	// QueryFates returns the Fate of each stripe {Stripes: at most MaxFates}: Fates.
	QueryFates
	// QueryWindows scans the extents of all files from {Ino, Off} on, and lists the ranges that are
	// worth restriping: Windows. Of a file that has changed since {BeforeNS} it lists only urgent
	// ones. If More is set, the scan continues at Next. Next.End is the answer's log index. With
	// {Index}, the answer is empty if nothing has been committed since. With {Queued} it scans only
	// the files that have changed, and sets Sweep. A {Scan} that starts at the first file resumes
	// an unfinished one, also of an earlier leader; so does one of QueryRelocations.
	QueryWindows
	// QueryUsage returns the usage of each placement group: Usage.
	QueryUsage
	// QueryLock finds a conflicting lock {Ino, Lock, Session}: Lock, of type LockNone if there is
	// none. The lock lease of a silent session counts as a lock.
	QueryLock
	// QueryJournal lists changes from {Index, Off: the position within that entry, Limit}, and
	// waits up to {WaitMS} for one: Changes. Next.Off is the first retained index, which Index 0
	// stands for; a lower one is Stale. Unless More is set, the next query starts at Next.End. It
	// is NotFound if the journal has no consumer.
	QueryJournal
	// QueryConsumers lists the consumers of the journal: Consumers.
	QueryConsumers
	// QuerySessions lists sessions after {Session, Limit}: Sessions.
	QuerySessions
	// QueryTokens lists the tokens that have not been used, without their hashes: Tokens.
	QueryTokens
	// QueryEnrolled lists the keys that were enrolled after {Name: key id, Limit}: Enrolled, in the
	// order of their ids.
	QueryEnrolled
	// QueryVolumes lists volumes by ID from {Off, Limit}: Volumes. It is Busy while the state is
	// being upgraded to LevelVolumes, like QueryScan.
	QueryVolumes
	// QuerySnapshots lists snapshots by directory and name after {Dir, Name, Limit}: Snapshots.
	// With {Ino} it lists only those of that directory.
	QuerySnapshots
	// QuerySchedules is like QuerySnapshots: Schedules.
	QuerySchedules
	// QueryBackups lists all backups, oldest first: Backups.
	QueryBackups
	// QueryScan lists the inodes that have a name, by number: Inodes. It recalls no lease. {Ino,
	// Dir, Name} is the position: zero at first, then Next.Ino, Dir.Ino and Value of the last
	// answer while More is set. {Index} leaves out inodes whose Gen is not above it, and {Snapshot}
	// reads the tree of the snapshot with that ID, under its live numbers. An answer may be empty
	// though More is set.
	QueryScan
	// QueryRelocations lists extent rows whose stripes should be copied for OpRelocate: Rows. {Ino,
	// Index: the map, Off} is the position: zero at first, then Next.Ino, Next.End and Next.Off
	// while More is set. With {Sparse} it also lists rows that should be copied alone: SparseRows.
	QueryRelocations
	// QueryInodes is like QueryScan, but lists only {Inos}, which must ascend.
	QueryInodes
	// QueryLookupFold finds the entries of {Dir} that equal {Name} if case is ignored: Names, in
	// order. More says that there are more than MaxFoldMatches. It needs read permission and grants
	// no lease. It is Unsupported if the directory does not fit the leader's index.
	QueryLookupFold
	// QueryLeaseRange asks for a range lease {Session, Ino, Off, End, Stride, RecordLen} after
	// OpSetRangeHolder. It covers the first RecordLen bytes of every Stride, or all bytes if Stride
	// is 0. The answer has Attr, and in Next.End the offset up to which it was granted, or 0.
	QueryLeaseRange
	// QueryRevoked lists the revoked keys that Map.Revoked has no room for, after {Name, Limit}:
	// Names.
	QueryRevoked
	// QueryGrants lists grants by ID from {Off}: Grants. With {Off: 0} it also has ClientLimits.
	QueryGrants
	// QueryOwnerQuotas lists the owners in the volume of {Ino} from {Off: an OwnerQuota.Position,
	// Limit}: OwnerQuotas, and the volume in Volumes. That is VolumeConverting while its files are
	// being counted. With {WithAttrs}, a volume without owners lists those that it inherits.
	QueryOwnerQuotas
	// QueryGroupRows lists the extent rows whose stripes are in {PGs}: Rows. It includes the rows of
	// snapshots, and those that await deletion. The position is that of QueryRelocations.
	QueryGroupRows
	// QueryRetain leases the content of open files again {Session, Epoch, Inos}: Ahead has the
	// attributes of those that it has leased. It may precede the first heartbeat of the epoch.
	QueryRetain
	// QueryService lists the records of the service {Name, Names: the record to continue after, if
	// any; Limit}: Names.
	QueryService
	queryKindEnd
)

// Valid reports whether this version knows k.
func (k QueryKind) Valid() bool { return k >= QueryLookup && k < queryKindEnd }

// MaxFates bounds the stripes of one QueryFates.
const MaxFates = 1024

// MaxAhead bounds the inodes that are opened with another.
const MaxAhead = 64

// MaxAheadExtents bounds the extents of such an inode.
const MaxAheadExtents = 64

// MaxSnapshotPage replaces MaxAhead for a listing in a snapshot that has no Query.Session.
const MaxSnapshotPage = 1024

// MaxQueryNames bounds Query.Names.
const MaxQueryNames = 1024

// MaxQueryInodes bounds Query.Inos.
const MaxQueryInodes = 1024

// MaxQueryPGs bounds Query.PGs.
const MaxQueryPGs = 1 << 16

// MaxFoldMatches bounds the names that one QueryLookupFold returns.
const MaxFoldMatches = 64

// Query is a linearizable read. Kind determines which other fields are used.
type Query struct {
	Kind      QueryKind
	Ino       Ino
	Dir       Ino
	Name      string
	Off       uint64
	End       uint64
	Limit     uint32
	WithAttrs bool

	PG       PGID
	Stripe   StripeID
	Stripes  []StripeRef
	BeforeNS int64

	// Session, if not 0, requests read leases on the answer under the lease epoch Epoch.
	Session SessionID
	Epoch   uint64
	Open    bool // QueryExtents: the session has the inode open from now on
	Write   bool // with Open: and may write to it
	// Passive is set with Write if no handle has written, or was opened in order to write.
	Passive bool
	// Ahead, of QueryExtents, are inodes that the session may read next, at most MaxAhead.
	Ahead []Ino
	// OpenListed makes QueryReadDir open that many of the first regular files for the session, up
	// to MaxAhead. In QueryLookup, any value above 0 opens the file that is found. Without a Session,
	// only files in snapshots are returned, and a listing by name may end where they stop fitting.
	OpenListed uint32
	Lock       Lock
	Index      uint64
	WaitMS     uint32
	Cred       Cred // checked only with Enforce

	// ByCookie makes QueryReadDir list in the order of cookie and then name, after (Off, Name). A
	// server that cannot lists in name order after Name, and leaves Answer.ByCookie unset.
	ByCookie bool
	// RecallIdle makes QueryReadDir recall other sessions' exclusive leases on the listed inodes
	// that they do not have open. An inode under such a lease is listed without attributes.
	RecallIdle bool
	// WithACLs adds ACLs to the attributes in the answer to QueryLookup, QueryGetAttr, QueryGetXattr
	// and QueryReadDir. An older server ignores it.
	WithACLs bool
	// KeepAhead makes the session also keep the files that are opened ahead (see Ino.Kept). An older
	// server ignores it.
	KeepAhead bool
	// ExportRoot, if set, extends QueryLookup and QueryReadDir to a directory's past in the
	// snapshots of its ancestors. A lookup is Access unless Cred may search the path in the
	// snapshot, and that path lies within this directory. The answer is not leased.
	ExportRoot Ino
	// Names restricts QueryReadDir to those of these entries that exist, in this order. An older
	// server ignores it.
	Names []string

	Snapshot uint64
	Inos     []Ino
	PGs      []PGID

	Stride, RecordLen uint64
	// Since, of QueryWindows with Queued, is the log index at which the last complete pass began.
	// The leader forgets the files that have had no reason to move since then.
	Since  uint64
	Queued bool
	// Sparse extends QueryRelocations to stripes with dead bytes that snapshots or backups keep in
	// place. An older server ignores it.
	Sparse bool

	// Scan, if it has a Kind, marks a page of a background scan. The caller must wait for
	// Answer.Pause before it sends its next page of that kind.
	Scan         Scan
	Subscription Subscription
}

// Next returns the inodes that the session may read next: Ahead, or the first OpenListed regular
// files of the answer.
func (q *Query) Next(a *Answer) []Ino {
	if q.Kind == QueryLookup && q.OpenListed > 0 && a.Attr.IsRegular() {
		return []Ino{a.Attr.Ino}
	}
	if q.Kind != QueryReadDir {
		return q.Ahead
	}
	limit := min(q.OpenListed, MaxAhead)
	if q.Session == 0 && q.Dir.IsSnapshot() {
		limit = min(q.OpenListed, MaxSnapshotPage)
	}
	var files []Ino
	for i := range a.Entries {
		if len(files) == int(limit) {
			break
		}
		if a.Entries[i].Mode&ModeType == ModeRegular {
			files = append(files, a.Entries[i].Ino)
		}
	}
	return files
}

// StripeRef names a stripe and the group that it is in.
type StripeRef struct {
	PG     PGID
	Stripe StripeID
}

// StripeInfo is a row of the stripe table.
type StripeInfo struct {
	StripeRef
	Len  uint32 // data bytes
	Refs uint32 // extents that name it; 0 while its session's floor is not above it
	Live uint64 // bytes that extents name
	// Saved is the part of Refs that only snapshots hold. A server of release 0.3.0 leaves it 0.
	Saved uint32
}

// Fate says whether a stripe must be kept.
type Fate uint8

// The fates. Only FateDead is final: a stripe below its session's floor that no
// extent names can never be committed again.
const (
	FateLive    Fate = iota + 1 // committed
	FatePending                 // not committed, and may still be
	FateDead
)

// Window is a range [Off, End) of a file.
type Window struct {
	Ino      Ino
	Off, End uint64
}

// GroupUsage counts the committed stripes of a group, and the bytes of their shards.
type GroupUsage struct {
	PG       PGID
	Stripes  uint64
	RawBytes uint64
}

// Freed is an entry of the delete feed: a stripe that nothing references any more.
type Freed struct {
	Pos    uint64
	PG     PGID
	Stripe StripeID
}

// Opened is an inode with all its extents.
type Opened struct {
	Attr    Attr
	Extents []Extent
	// Kept is set if the session also keeps the file, as Query.KeepAhead has asked.
	Kept bool
}

// Answer is the result of a Query. More is set if a listing continues after its last entry.
type Answer struct {
	Kind    Kind
	Attr    Attr
	Dir     Attr
	Value   []byte
	Names   []string
	Entries []Dirent
	Extents []Extent
	Statfs  Statfs
	Map     *Map
	Freed   []Freed
	More    bool

	Stripes []StripeInfo
	Fates   []Fate
	Windows []Window
	Next    Window // Ino and Off
	Usage   []GroupUsage

	// Leased is set if the read leases were granted. The answer is then valid until they are
	// recalled or expire.
	Leased bool
	// Shared is set by QueryExtents with Open if several sessions have the inode open and one may
	// write. Otherwise the session is notified before that happens.
	Shared bool
	// Quiet is set with Shared if all other sessions that may write are passive.
	Quiet bool
	// Ahead are the files of Query.Ahead or Query.OpenListed that were opened and leased.
	Ahead     []Opened
	Lock      Lock
	Changes   []Change
	Consumers []Consumer
	Sessions  []SessionInfo
	Tokens    []Token
	Enrolled  []Enrolled

	// ByCookie is set if Entries are in the order that Query.ByCookie asks for.
	ByCookie bool
	// NoXattrs is set by a lookup with Query.OpenListed if the inode has no extended attributes.
	NoXattrs bool
	// ACLs are those of Attr, for Query.WithACLs.
	ACLs ACLs
	// Relayed is set if inline Extents stand in for stripes that a confined client may not open.
	Relayed bool

	Room       Room
	Volumes    []Volume
	Snapshots  []Snapshot
	Schedules  []Schedule
	Backups    []Backup
	Inodes     []ScannedInode
	Rows       []ExtentRow
	SparseRows []MixedRow

	Grants       []Grant
	ClientLimits []ClientLimit
	OwnerQuotas  []OwnerQuota

	// PauseUS is set for a Query.Scan, except by a server of release 0.3.0.
	PauseUS uint64
	// Sweep is set for Query.Queued if other files must be scanned too.
	Sweep bool
	// Resumed is set if a first page has continued an unfinished scan instead.
	Resumed bool
}
