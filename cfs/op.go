package cfs

// OpKind is the kind of an operation on the namespace. The numbers are stable:
// they are on the wire and in the Raft log.
type OpKind uint8

// The operations. Each line says which fields of Op it reads. Name fields are
// bytes without '/' or NUL, 1 to MaxName long.
const (
	// OpCreate makes an inode of Attr.Mode's type {Dir, Name, Attr: Mode UID GID Rdev, Value: a symlink's target}.
	// With Exclusive an existing name is EEXIST; without it an existing regular file is returned as it is.
	// Flags is the umask, which a default ACL of Dir takes the place of. With Hold and without a Name it
	// makes a file that has no name and that the session holds (O_TMPFILE); OpLink may give it its first
	// one unless it is Exclusive.
	// With Ino it takes that number, one of those that OpGrantInos gave the session, which uses them in rising order;
	// the session must have the exclusive lease of Dir, else it is NoLease.
	// From LevelObjects on, SetAtime and SetMtime in Mask give the new inode those times of Attr.
	// With KeepSize, quotas count the inode but do not refuse it (LevelSuspension).
	OpCreate OpKind = iota + 1
	// OpLink adds a name to an inode {Ino, Dir, Name}. With Lease, the session must have the exclusive
	// leases of both (LevelDelegations).
	OpLink
	// OpUnlink removes a name that is not a directory {Dir, Name, Hold, Ino: what the session takes the name
	// for, 0 for anything; another is Conflict, since Hold was decided for it}. See also UnlinkIfUnused.
	OpUnlink
	// OpRmdir removes an empty directory {Dir, Name}. With Exclusive, from LevelObjects on, it is
	// Conflict if the name does not resolve to Ino or the directory has an attribute named "user.*".
	OpRmdir
	// OpRename moves a name {Dir, Name, NewDir, NewName, Flags: RENAME_*, Hold and Ino: of the replaced inode}.
	// With Lease, Attr.Ino is the moved inode.
	OpRename
	// OpSetAttr changes attributes {Ino, Mask, Attr}.
	OpSetAttr
	// OpSetXattr sets an extended attribute {Ino, Name, Value, Flags: XATTR_*}. An ACL sets the mode too.
	OpSetXattr
	// OpRemoveXattr removes an extended attribute {Ino, Name}.
	OpRemoveXattr
	// OpWrite replaces ranges {Ino, Extents, Epochs, Attr.Size: the least size after, 0 for none;
	// Attr.MtimeNS: 0 for the command's time}. Epochs names every group that Extents names.
	// A range of kind ExtentHole is removed. With KeepSize the size does not grow. With Exclusive the first range begins where the
	// file ends, else it is Conflict.
	// With SetCtime in Mask, the ctime advances even if it is ahead of the write (LevelSuspension).
	OpWrite
	// OpSwap replaces exactly the extents Expect by Extents {Ino, Expect, Extents, Epochs}; any difference is Conflict.
	// An inline extent is expected by its digest (Extent.Digest).
	OpSwap
	// OpRelease ends this session's hold of an inode without a name {Ino}.
	OpRelease
	// OpReap deletes up to MaxCommandExtents rows of what is queued for deletion.
	OpReap
	// OpOpenSession makes a session {Name: what its owner calls itself}: Result.Session.
	// With Hold, from LevelReplay on, it also takes the step ReplayEnable.
	OpOpenSession
	// OpExpireSession ends a session {Sess}: its holds go, its stripe ids fall below the floor.
	OpExpireSession
	// OpSetNode records a node {Node}.
	OpSetNode
	// OpSetDevice records a device {Device}; another UUID under a known id is Conflict.
	OpSetDevice
	// OpSetGroups records placement groups {Groups, MapVersion: the map they were planned from; if it
	// has changed, Conflict}. A group with id 0 is new; the epoch of one that changes rises by one.
	OpSetGroups
	// OpFeedDone says how far a device has followed the delete feed {Device: ID, FeedPos}.
	OpFeedDone
	// OpFillDone says that a filling slot has every shard {Device: ID; Groups: one, of which ID and Epoch
	// count}. It applies to the device's first filling slot. Another epoch, or no such slot, is Conflict.
	OpFillDone
	// OpDropGroups forgets groups {Groups: of which ID counts} that are not writable and have no stripe; others stay.
	OpDropGroups
	// OpSetJob records the job of a device {Job}. Where only DoneBytes and TotalBytes differ the map's version stays.
	OpSetJob
	// OpSurrender gives up this session's exclusive lease of an inode {Ino}; without one it does nothing.
	// With Exclusive, it is Superseded if another session has changed the content during an absence.
	OpSurrender
	// OpLock sets a lock of this session, or removes one {Ino, Lock}. Another's in the way is Locked.
	// With Exclusive, from LevelGateways on, it takes the lock over from an earlier session of the same
	// key and name, and is NoLease if that does not hold it. From LevelDelegations on, Flags are those of
	// lock leases; see LockKeep.
	OpLock
	// OpSetConsumer makes a consumer of the journal {Name}, which needs what comes after, or records how far one is
	// {Name, Index: the first log index that it still needs}. It never goes back.
	OpSetConsumer
	// OpDropConsumer forgets a consumer of the journal {Name}.
	OpDropConsumer
	// OpRemoveNode forgets a node {Node: ID} that has no device left and is no voter.
	OpRemoveNode
	// OpSetCA records the authority that signs the cluster's certificates, once {CA}; and, again with the same, for whom it
	// has signed before {CA, Enrolled: Key, Role, Node, Name}.
	OpSetCA
	// OpAddToken records a token for enrolment {Token}.
	OpAddToken
	// OpUseToken takes a token away {Token: ID, Hash; Enrolled: Key, Node, Name}; one that is unknown, spent or has
	// expired is Denied. For whom it was is recorded, and a server's number is its own from then on. Without a Hash
	// nobody enrols.
	OpUseToken
	// OpRevoke refuses a key from now on, and deletes the tokens that it has created {Name: its id}.
	OpRevoke
	// OpSetReplica records which data a member has its replica by {Node: ID, Value: its name of 16 bytes, then names
	// that it had before}. Where the recorded name is none of them it is Conflict; of no member it is NotFound.
	OpSetReplica
	// OpGrantInos gives the session inode numbers to make things in Dir's partition by {Dir, Index: how many}; the
	// first is Result.Attr.Ino.
	OpGrantInos
	// OpAcquire gives the session the exclusive lease of a directory that is there {Ino, Exclusive: the leader has made sure
	// that nobody else uses it}; else it does nothing. Result.Attr.Owner says who has it.
	// With Hold, it asks for a time slice of a directory that other sessions change too.
	// In a command without other operations, it leaves out a directory that another session reads.
	// From LevelReplay on, Result.Session is another session that has changed the entries within
	// ContestTime, or 0.
	OpAcquire
	// OpSetLevel raises the cluster's feature level {Level}. A lower level is Invalid.
	OpSetLevel
	// OpSetSettings replaces the cluster's settings {Settings, Value: the identity of a cluster that
	// is forming, or empty}.
	OpSetSettings
	// OpAddAccessKey stores an S3 access key {Name: its ID, Value: its state record}. Another key with
	// that ID is Exists.
	OpAddAccessKey
	// OpRemoveAccessKey deletes an S3 access key {Name: its ID}.
	OpRemoveAccessKey
	// OpSetVolume sets the quota of the volume whose root is {Ino, Quota}; another directory is
	// NotFound. With Exclusive it makes the directory a volume, and an existing one is Exists.
	// NoSpace is MaxVolumes, and Loop is MaxVolumeDepth. From LevelPolicies on, {Flags: VolumeScratch}
	// makes it a scratch volume, which is NotEmpty if it has any file, and Invalid for the root.
	//
	// This and the next two operations are Busy while the state is being upgraded to LevelVolumes.
	// Creating a non-empty volume or removing one is also Busy while another is not VolumeReady.
	OpSetVolume
	// OpRemoveVolume returns a volume's tree to its parent {Ino}. It is NotEmpty if the volume has
	// snapshots, Locked if a grant names it, and Invalid for the root.
	OpRemoveVolume
	// OpCreateSnapshot takes a snapshot of a directory {Ino, Name, NewName: its schedule or empty}. It
	// is Busy unless the volume is VolumeReady, Conflict if the directory has an entry named
	// SnapshotsDirName, and NoSpace at MaxSnapshots. Result.Attr.Ino is Snapshot.Root.
	OpCreateSnapshot
	// OpDeleteSnapshot deletes a snapshot {Ino, Name}. OpReap frees its data. Result.Attr.Ino is
	// Snapshot.Root.
	OpDeleteSnapshot
	// OpSetSchedule stores a schedule {Ino, Name, Index: Every, Flags: Keep}, or removes it if Flags is
	// 0. NoSpace is MaxSchedules. From LevelContainment on, {Attr.Size: MountedLimit}.
	OpSetSchedule
	// OpRelocate points an extent row, and its copies in snapshots, at a copy of its stripe {Ino,
	// Flags: the row's map, Expect: the row, Extents: the whole copy by stripe offset, Epochs}.
	// Versions of the row that name another stripe are left alone. With Exclusive, from LevelTenants on,
	// Extents are a copy of the row alone, for {Attr.Volume}.
	OpRelocate
	// OpSetBackup starts a backup {Name, Exclusive: it is scheduled}, whose ID is Reply.Index, or
	// raises the state of one {Index: its ID, Flags: a BackupState}. NoSpace is MaxBackups.
	OpSetBackup
	// OpDropBackup forgets a backup {Index: its ID}. OpReap frees the stripes that only it retained.
	OpDropBackup
	// OpAddDataKey stores a key and makes it the current one {Value: DataKey.Secret, Attr.Size:
	// Encryption.ReserveBytes}. NoSpace is MaxDataKeys. With {Index: a KeyID} it only replaces the
	// secret of that key.
	OpAddDataKey
	// OpSetReplication replaces the site's replication configuration {Value}. The Value of this and the
	// next three operations is described in docs/dev/format/replication.md.
	OpSetReplication
	// OpReplicate advances the positions of replication, and records conflicts {Value}.
	OpReplicate
	// OpMerge applies a change of the other site to an inode {Ino, Value, Extents, Epochs; Dir and
	// Name: the link's place, if it has one; NewDir and NewName: its new place, unless it is removed}.
	// SetSize in Mask makes the leader wait for the dirty data of clients that have the file open.
	OpMerge
	// OpStage adds extents to the hidden content of an inode, for a later OpMerge {Ino, Value, Extents,
	// Epochs}.
	OpStage

	// OpSetInlineLimit sets the limit on the inline data of all files {Index: bytes}.
	OpSetInlineLimit

	// OpSuspendSession records that a session is silent, and which files it may have open for writing
	// {Sess, Value}. An empty Value resumes the session.
	OpSuspendSession

	// OpSetRangeHolder records that the session may hold range leases on a file {Ino, Hold}, or without Hold
	// returns them. NoSpace is MaxRangedFiles.
	OpSetRangeHolder
	// OpSetGrant stores a grant {Value: its state record}. It is Conflict unless Grant.ChangedNS is that of the
	// stored one, or 0 for a new one. Without a Value it removes a grant and its tokens {Index: its ID}.
	OpSetGrant
	// OpSetClientLimit sets the rate limit of a key {Name: its ID, Value: its state record}.
	OpSetClientLimit
	// OpSetOwnerQuota sets the quota of an owner in the volume whose root is {Ino, Flags: an OwnerKind, Index:
	// the ID, Quota}. After the first one, OpReap counts the volume's files.
	OpSetOwnerQuota
	// OpCheckpoint trims the delete feed, and records the progress of background scans {Value: four
	// little-endian 64-bit numbers; see fsm.Checkpoint}.
	OpCheckpoint
	// OpReplay changes the replay state of a session {Sess, Flags: a ReplayStep, and its fields}.
	OpReplay
	// OpAcquireFile gives the session the exclusive lease of an existing file {Ino, Exclusive: the leader
	// has made sure that no other session uses it}, unless another session has the lease of the file or of
	// a directory that contains it. It never fails. If it takes effect, Result.Attr is set, and
	// Result.DirWas is the file's previous generation.
	OpAcquireFile
	// OpSetMute stores the mute of a health check {Name: its code, Value: its state record, or
	// nothing to remove it}.
	OpSetMute
	// OpMergePolicy stores quotas and grants' versions that were merged with the other site's {Ino:
	// the root of the quotas' volume, Value: a repl.PolicyUpdate}.
	OpMergePolicy
	// OpService takes a service, or changes its records {Name, Flags: a ServiceStep, and its fields}.
	OpService
	// OpNoteUseGap records that reads of the files below a directory may be going unrecorded {Ino, Flags:
	// the reason, Name: a client that causes it}.
	OpNoteUseGap
	// OpMarkOverdue sets Snapshot.OverdueNS to the command's time {Ino, Name, Hold}, or without Hold to 0.
	OpMarkOverdue
	// OpResetTime sets the state's time back to the command's, with the dates that depend on it.
	OpResetTime
	opKindEnd
)

// UnlinkIfUnused, in the Flags of OpUnlink, is set by the leader for a purge (LevelContainment). The
// operation then never fails. It does nothing, and has an empty result, unless the name resolves to the
// regular file Ino in Attr.Volume, Dir has the path Value, no session has the file open or a lease that
// could change that path, and the file's times are before Attr.AtimeNS. A ctime of Attr.CtimeNS does
// not count.
const UnlinkIfUnused uint32 = 1

const (
	// WriteRanged, in the Flags of OpWrite, marks data that was buffered under range leases. It recalls no other
	// range lease, and never lowers the mtime.
	WriteRanged uint32 = 1
	// WriteAwaited, in the Flags of OpWrite, marks data whose write has not returned yet. It is not
	// older than any other client's change, so an absence cannot supersede it.
	WriteAwaited uint32 = 2
	// WriteDivisible, in the Flags of OpWrite, marks a write that its client divides if it is TooBig.
	// From LevelContainment on, it may replace only as many extents as a command may delete.
	WriteDivisible uint32 = 4
	// MaxRangedFiles bounds the files on which a session holds range leases.
	MaxRangedFiles = 256
)

// Valid reports that k is an operation of this version.
func (k OpKind) Valid() bool { return k >= OpCreate && k < opKindEnd }

// Rename flags, as in linux/fs.h.
const (
	RenameNoreplace = 1
	RenameExchange  = 2
	RenameWhiteout  = 4
)

// Xattr flags, as in linux/xattr.h.
const (
	XattrCreate  = 1
	XattrReplace = 2
	// XattrKillSgid is no flag of setxattr(2): the caller is not in the file's group, so that an
	// access ACL takes set-group-ID away.
	XattrKillSgid = 1 << 8
)

// The extended attributes that are POSIX ACLs, in the form of linux/posix_acl_xattr.h.
const (
	XattrACLAccess  = "system.posix_acl_access"
	XattrACLDefault = "system.posix_acl_default"
)

// XattrDigest names a file's content digest, which is stored like an extended attribute from
// LevelObjects on. It can be set only before the file's first link, is never listed, and is removed
// by any write or change of size. CheckXattrName rejects it.
const XattrDigest = "cfs.digest"

// PGEpoch says under which epoch of a group shards were put.
type PGEpoch struct {
	PG    PGID
	Epoch Epoch
}

// Op is one operation. It is flat, as a submission queue entry or a FUSE
// request is: Kind says which fields it reads (see OpKind), the others are zero. Within this module,
// package internal/ops builds and reads the operations that borrow a field for another meaning.
type Op struct {
	Kind      OpKind
	Ino       Ino
	Dir       Ino
	NewDir    Ino
	Name      string
	NewName   string
	Value     []byte
	Flags     uint32
	Mask      SetMask
	Attr      Attr
	Extents   []Extent
	Expect    []Extent
	Epochs    []PGEpoch
	Exclusive bool
	Hold      bool // the session has the inode open: keep it though its last name goes
	KeepSize  bool
	// Lease asks OpCreate for the exclusive lease of what it makes; the other operations on an inode
	// are then made under it and are NoLease without it.
	Lease bool
	// AtNS is when the session made a change that it has kept back, under the exclusive lease of what it changed; 0: the
	// command's time.
	AtNS int64
	// Holds are other sessions that have the inode open whose last name OpUnlink or OpRename takes.
	// The leader fills it in.
	Holds []SessionID
	Lock  Lock
	// CheckQuota makes OpWrite fail if it adds bytes beyond a quota, and OpCreate if no bytes are left.
	// From LevelPolicies on, it makes OpSetAttr fail if the file does not fit the quota of a new
	// group. It must not be set for a change that the application has already seen succeed.
	CheckQuota bool
	// Claim marks an OpCreate, OpLink or OpRename whose caller relies on the new name having been
	// free, as for a lock file (LevelReplay).
	Claim bool
	// Claimant is the user who is fenced if another session breaks the claim (LevelContainment).
	Claimant User

	// Of the operations that the leader proposes (OpKind.OfLeader).
	Sess       SessionID
	Node       Node
	Device     Device
	Groups     []PG
	MapVersion uint64
	Job        Job
	Index      uint64
	CA         CA
	Token      Token
	Enrolled   Enrolled
	Level      Level
	Settings   Settings
	Quota      Quota
}

// Cred is on whose behalf a command acts. With Enforce the namespace checks
// permissions itself; without it a kernel has (FUSE with default_permissions).
type Cred struct {
	UID     uint32
	GID     uint32
	Groups  []uint32
	Enforce bool
	// Umask is for the client, which puts it into the operations that make something. It is not sent.
	Umask uint32
}

// Command is a batch of operations that take effect together or not at all,
// and exactly once: a retry carries the same Session and Seq and gets the same
// Reply. Sequences of a session start at 1 and may be applied in any order.
// Session 0 is the leader itself: its operations (OpReap and after) are
// idempotent, keep no reply and have no sequence.
type Command struct {
	Session SessionID
	Seq     uint64
	// LowWater: all replies below it have been received, so that they can be forgotten.
	LowWater uint64
	// Floor: all stripes of this session with a counter below it are committed or abandoned.
	Floor uint64
	// Absence identifies the absence after which the session was admitted, until its replay has ended.
	Absence uint64
	Cred    Cred
	Ops     []Op
	// Deadline, unless it is zero, is when the leader withdraws the command instead of proposing it
	// (LevelContainment).
	Deadline LeaderTime
}

// Withdrawal returns the empty command that takes the place of c. Whichever of the two enters the log
// first takes effect, and the other gets its reply.
func (c *Command) Withdrawal() *Command {
	return &Command{Session: c.Session, Seq: c.Seq, LowWater: c.LowWater, Floor: c.Floor, Absence: c.Absence}
}

// LeaderTime is a time by the clock of the leader of one Raft term. Times of different terms cannot
// be compared.
type LeaderTime struct {
	Term uint64
	NS   int64
}

// Result is the outcome of one operation: the inode that it made or changed,
// after the change. For OpUnlink and OpRename Attr is the inode that lost its
// name (Ino 0 for none).
type Result struct {
	Attr Attr
	// Dir is the parent's attributes after the change, NewDir those of OpRename's
	// second parent where it differs (Ino 0 for none).
	Dir    Attr
	NewDir Attr
	// DirWas is Dir's generation before the change, where the change was to one
	// directory: who knew all its names then knows them now.
	DirWas uint64
	// Session is the one that OpOpenSession made; see also OpAcquire and LockKeep.
	Session SessionID
}

// Reply is the outcome of a command. Kind is KindOK or why nothing was done;
// Failed is then the index of the operation that failed.
type Reply struct {
	Kind    Kind
	Failed  uint16
	Index   uint64 // log index at which it took effect
	Results []Result
	// Leased says that the session has read leases of the names and inodes that the command
	// changed, under the lease epoch of its last heartbeat. It is not part of the state.
	Leased bool
}
