package schema

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// The first byte of each table's keys. The comments give the fields that follow.
const (
	PrefixRemoved      = '1' // kind, IDs: claimed names that other sessions have removed
	PrefixCounter      = 'A' // name
	PrefixUseGap       = 'B' // reason, directory: when reads below it last went unrecorded
	PrefixChange       = 'C' // index, n: a journal record
	PrefixDirent       = 'D' // directory, name
	PrefixExtent       = 'E' // inode, map, end offset
	PrefixFeed         = 'F' // position: a freed stripe that devices must delete
	PrefixGroup        = 'G' // placement group
	PrefixHold         = 'H' // inode, session: an open reference to an orphan
	PrefixInode        = 'I' // inode
	PrefixJob          = 'J' // device
	PrefixLock         = 'K' // inode, kind, session, owner, start
	PrefixTarget       = 'L' // inode: the target of a symbolic link
	PrefixMember       = 'M' // node: a Raft voter or learner
	PrefixNode         = 'N' // node
	PrefixOwner        = 'O' // volume, kind and ID: usage and quota of a user or group
	PrefixIdentity     = 'P' // kind, ID: the CA, tokens and keys
	PrefixQueue        = 'Q' // inode, map: rows that await deletion
	PrefixReply        = 'R' // session, sequence: a reply, kept for retries
	PrefixStripe       = 'S' // group, session, counter: reference counts
	PrefixSession      = 'T' // session
	PrefixUsage        = 'U' // group: its stripes and raw bytes
	PrefixDevice       = 'V' // device
	PrefixOwnerQueue   = 'W' // volume: its owners await counting or deletion
	PrefixXattr        = 'X' // inode, name
	PrefixImage        = 'Y' // key, 0, snapshot: a before-image
	PrefixUnreferenced = 'Z' // session, counter, group: a stripe that may be reused
	PrefixReplay       = 'a' // session: its client can replay after an absence
	PrefixBackup       = 'b' // kind, ID: backups and their parked stripes
	PrefixConsumer     = 'c' // name: a reader of the journal
	PrefixCookie       = 'd' // directory, cookie, name: entries in cookie order
	PrefixTouched      = 'e' // session, absence, claim ID: another session has changed that entry
	PrefixBroken       = 'f' // session, user or lock owner: another session has broken its claim
	PrefixRangeHolder  = 'g' // session, inode: it may hold range leases
	PrefixHeldBy       = 'h' // session, inode: index of PrefixHold
	PrefixInos         = 'i' // session: granted inode numbers
	PrefixMute         = 'j' // code: the mute of a health check
	PrefixLockedBy     = 'k' // session, inode, kind, owner, start: index of PrefixLock
	PrefixLockQueue    = 'l' // kind, ID: locks that await deletion
	PrefixRelocation   = 'm' // stripe: the copy of a shared stripe
	PrefixLink         = 'n' // inode, directory, name: a further name of an inode
	PrefixOutbox       = 'o' // end position: changes for the other site
	PrefixService      = 'p' // kind, name: the services of gateways, and their records
	PrefixEnded        = 'q' // session: it has rows that await deletion
	PrefixPairing      = 'r' // kind, ID: replication's configuration and progress
	PrefixSnapshot     = 's' // kind, ID: snapshots, their indexes and schedules
	PrefixTombstone    = 't' // inode, kind, link ID or attribute name
	PrefixSuspension   = 'u' // session
	PrefixVolume       = 'v' // volume: parent, quota and usage
	PrefixWalk         = 'w' // directory: its entries await relabelling
	PrefixXattrVersion = 'x' // inode, name
	PrefixImageIndex   = 'y' // snapshot, key: index of PrefixImage
	PrefixCutQueue     = 'z' // inode: its truncation goes ahead of the rest of PrefixQueue
)

type table struct {
	level     cfs.Level // that introduces it
	preserved bool      // snapshots keep before-images of its rows
	valid     func(key, val []byte) bool
}

var tables = [256]table{
	PrefixCounter:      {cfs.LevelBase, false, validCounter},
	PrefixChange:       {cfs.LevelBase, false, keyed(DecodeChange)},
	PrefixDirent:       {cfs.LevelBase, true, value(DecodeDirent)},
	PrefixExtent:       {cfs.LevelBase, true, validExtent},
	PrefixFeed:         {cfs.LevelBase, false, value(func(b []byte) (cfs.Freed, bool) { return DecodeFreed(0, b) })},
	PrefixGroup:        {cfs.LevelBase, false, value(DecodePG)},
	PrefixHold:         {cfs.LevelBase, false, empty},
	PrefixInode:        {cfs.LevelBase, true, value(DecodeInode)},
	PrefixJob:          {cfs.LevelBase, false, value(DecodeJob)},
	PrefixLock:         {cfs.LevelBase, false, value(decodeLockValue)},
	PrefixTarget:       {cfs.LevelBase, true, value(DecodeBytes)},
	PrefixMember:       {cfs.LevelBase, false, value(DecodeMember)},
	PrefixNode:         {cfs.LevelBase, false, value(DecodeNode)},
	PrefixOwner:        {cfs.LevelTenants, false, validOwner},
	PrefixIdentity:     {cfs.LevelBase, false, validIdentity},
	PrefixQueue:        {cfs.LevelBase, false, value(DecodeCover)},
	PrefixReply:        {cfs.LevelBase, false, value(DecodeReply)},
	PrefixStripe:       {cfs.LevelBase, false, value(DecodeStripe)},
	PrefixSession:      {cfs.LevelBase, false, value(DecodeSession)},
	PrefixUsage:        {cfs.LevelBase, false, value(DecodeUsage)},
	PrefixDevice:       {cfs.LevelBase, false, value(DecodeDevice)},
	PrefixOwnerQueue:   {cfs.LevelTenants, false, empty},
	PrefixXattr:        {cfs.LevelBase, true, value(DecodeBytes)},
	PrefixImage:        {cfs.LevelVolumes, false, value(DecodeImage)},
	PrefixUnreferenced: {cfs.LevelBase, false, empty},
	PrefixReplay:       {cfs.LevelReplay, false, value(DecodeReplay)},
	PrefixTouched:      {cfs.LevelReplay, false, empty},
	PrefixBackup:       {cfs.LevelVolumes, false, validBackup},
	PrefixConsumer:     {cfs.LevelBase, false, keyed(DecodeConsumer)},
	PrefixCookie:       {cfs.LevelDirectories, true, value(DecodeDirent)},
	PrefixRangeHolder:  {cfs.LevelRanges, false, empty},
	PrefixHeldBy:       {cfs.LevelBase, false, empty},
	PrefixInos:         {cfs.LevelBase, false, value(DecodeInos)},
	PrefixMute:         {cfs.LevelMutes, false, validMute},
	PrefixLockedBy:     {cfs.LevelBase, false, empty},
	PrefixLockQueue:    {cfs.LevelBase, false, empty},
	PrefixRelocation:   {cfs.LevelSharing, false, func(_, v []byte) bool { return DecodeMessage(v, &RelocationRow{}) }},
	PrefixLink:         {cfs.LevelVolumes, true, keyed(DecodeLink)},
	PrefixOutbox:       {cfs.LevelReplication, false, keyed(DecodeOutboxRow)},
	PrefixEnded:        {cfs.LevelBase, false, empty},
	PrefixPairing:      {cfs.LevelReplication, false, validPairing},
	PrefixSnapshot:     {cfs.LevelVolumes, false, validSnapshot},
	PrefixTombstone:    {cfs.LevelReplication, false, value(DecodeTombstone)},
	PrefixSuspension:   {cfs.LevelSuspension, false, value(DecodeSuspension)},
	PrefixVolume:       {cfs.LevelVolumes, false, value(DecodeVolume)},
	PrefixWalk:         {cfs.LevelVolumes, false, value(DecodeBytes)},
	PrefixXattrVersion: {cfs.LevelReplication, false, value(DecodeVersion)},
	PrefixImageIndex:   {cfs.LevelVolumes, false, empty},
	PrefixBroken:       {cfs.LevelContainment, false, keyed(DecodeBroken)},
	PrefixCutQueue:     {cfs.LevelContainment, false, empty},
	PrefixUseGap:       {cfs.LevelContainment, false, keyed(DecodeUseGap)},
	PrefixService:      {cfs.LevelContainment, false, validService},
	PrefixRemoved:      {cfs.LevelSafeguards, false, validRemoved},
}

// Known reports whether a table has the prefix.
func Known(prefix byte) bool { return tables[prefix].valid != nil }

// MinLevel returns the lowest feature level at which a table may have rows.
func MinLevel(prefix byte) cfs.Level { return tables[prefix].level }

// Preserved reports whether snapshots keep before-images of a table's rows.
func Preserved(prefix byte) bool { return tables[prefix].preserved }

// Valid reports whether a row belongs to a table and its value decodes.
func Valid(key, val []byte) bool {
	return len(key) > 1 && Known(key[0]) && tables[key[0]].valid(key, val)
}

func succeeded[T any](_ T, ok bool) bool { return ok }

func value[T any](decode func(val []byte) (T, bool)) func(key, val []byte) bool {
	return func(_, val []byte) bool { return succeeded(decode(val)) }
}

func keyed[T any](decode func(key, val []byte) (T, bool)) func(key, val []byte) bool {
	return func(key, val []byte) bool { return succeeded(decode(key, val)) }
}

func empty(_, val []byte) bool { return len(val) == 1 && val[0] == RecordVersion }

func validCounter(k, v []byte) bool {
	name := string(k[1:])
	if name == Outages {
		return succeeded(DecodeOutages(v))
	}
	return len(v) == 8 || name == ClusterID || name == Identity && len(v) == len(cfs.UUID{}) ||
		(name == Unindexed || name == Unlinked) && len(v) > 9 && v[0] == PrefixDirent
}

func validExtent(k, v []byte) bool {
	return len(k) == ExtentKeyBytes && succeeded(DecodeExtentInPlace(Uint64(k[13:]), v))
}

func validIdentity(k, v []byte) bool {
	switch id := string(k[2:]); k[1] {
	case identityCA:
		return id == "" && succeeded(DecodeCA(v))
	case IdentityToken:
		return succeeded(DecodeToken(id, v))
	case identityAccessKey:
		return succeeded(DecodeAccessKey(id, v))
	case IdentityDataKey:
		return succeeded(DecodeDataKey(k, v))
	case IdentityGrant:
		g, ok := DecodeGrant(v)
		return ok && bytes.Equal(k, GrantKey(g.ID))
	case identityFleet:
		return succeeded(DecodeFleet(id, v))
	case identityAncestor:
		return len(k) == 10 && empty(k, v)
	case identityFormerVolume:
		return len(k) == 10 && succeeded(DecodeID(v))
	case identityLimit:
		return cfs.ValidKey(id) && succeeded(DecodeLimit(v))
	case IdentityEnrolled:
		return succeeded(DecodeEnrolled(id, v))
	case IdentityRevoked, IdentityUnlisted:
		return cfs.ValidKey(id) && succeeded(DecodeRevoked(v))
	}
	return false
}

func validBackup(k, v []byte) bool {
	return k[1] == BackupByID && succeeded(DecodeBackup(v)) || (k[1] == BackupParked || k[1] == BackupDropped) && empty(k, v)
}

func validSnapshot(k, v []byte) bool {
	switch k[1] {
	case SnapshotSchedule:
		return succeeded(DecodeSchedule(v))
	case SnapshotByID:
		return succeeded(DecodeSnapshot(v))
	case SnapshotByName, SnapshotBySlot:
		return succeeded(DecodeID(v))
	}
	return k[1] == SnapshotDeleted && empty(k, v)
}

func validPairing(k, v []byte) bool {
	switch k[1] {
	case PairingAside:
		return len(k) == 10 && empty(k, v)
	case PairingConfig:
		return len(k) == 2 && DecodeMessage(v, &repl.Config{})
	case PairingStage:
		return len(k) == 10 && succeeded(DecodeStage(v))
	case PairingInbox:
		return len(k) == 2 && DecodeMessage(v, &repl.Inbox{})
	case PairingConflict:
		var c repl.Conflict
		return DecodeMessage(v, &c) && c.Valid() && bytes.Equal(k, ConflictKey(&c))
	case PairingOutbox:
		return len(k) == 2 && succeeded(DecodeOutbox(v))
	case PairingProvenance:
		var row ProvenanceRow
		return DecodeMessage(v, &row) && bytes.Equal(k, ProvenanceKey(row.Stripe))
	case PairingGrantVersion, PairingQuotaVersion, pairingPolicyChange:
		return validPolicyRow(k, v)
	case PairingCopies:
		return len(k) == len(CopiesKey(repl.Origin{})) && DecodeMessage(v, &CopiesRow{})
	}
	return k[1] == pairingSweep && len(k) == 2 && succeeded(DecodeSweep(v))
}
