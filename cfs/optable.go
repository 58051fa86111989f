package cfs

// Proposer says who may propose an operation.
type Proposer uint8

// The proposers. The leader may also propose every operation that needs no session.
const (
	BySession     Proposer = iota + 1 // a client, within its session
	ByLeader                          // only the leader
	ByAnyPeer                         // any authorized peer
	ByDeviceOwner                     // the server that owns Op.Device
	ByConsumer                        // a journal consumer, to advance its position
	ByFirstNode                       // node 1, which creates the certificate authority
)

// Recalls is the set of other sessions' leases that the leader recalls before an operation.
type Recalls uint8

// The leases that an operation can recall.
const (
	// RecallsNothing marks an operation that changes nothing that a client may cache. It is not
	// zero, so that a row of the operation table cannot leave the set out by mistake.
	RecallsNothing Recalls = 1 << iota
	// RecallsEntry covers the entry Op.Name, and the listing, attributes and exclusive lease of
	// Op.Dir.
	RecallsEntry
	// RecallsNewEntry covers the same for Op.NewName and Op.NewDir.
	RecallsNewEntry
	// RecallsTargets covers the inodes that those entries resolve to.
	RecallsTargets
	// RecallsAttr covers the read leases of Op.Ino: its attributes, xattrs and extents.
	RecallsAttr
	// RecallsExclusive covers the exclusive lease of Op.Ino.
	RecallsExclusive
	// RecallsSnapshots covers the SnapshotsDirName directory of Op.Ino, and its entry Op.Name.
	RecallsSnapshots

	recallsInode = RecallsAttr | RecallsExclusive
)

// opRule is a row of the operation table.
type opRule struct {
	name     string // in logs and metric labels
	proposer Proposer
	minLevel Level
	recalls  Recalls
}

// opRules has one row for each operation kind.
var opRules = [opKindEnd]opRule{
	OpCreate:        {"create", BySession, LevelBase, RecallsEntry},
	OpLink:          {"link", BySession, LevelBase, RecallsEntry | recallsInode},
	OpUnlink:        {"unlink", BySession, LevelBase, RecallsEntry | RecallsTargets},
	OpRmdir:         {"rmdir", BySession, LevelBase, RecallsEntry | RecallsTargets},
	OpRename:        {"rename", BySession, LevelBase, RecallsEntry | RecallsNewEntry | RecallsTargets},
	OpSetAttr:       {"setattr", BySession, LevelBase, recallsInode},
	OpSetXattr:      {"setxattr", BySession, LevelBase, recallsInode},
	OpRemoveXattr:   {"removexattr", BySession, LevelBase, recallsInode},
	OpWrite:         {"write", BySession, LevelBase, recallsInode},
	OpSwap:          {"swap", BySession, LevelBase, recallsInode},
	OpRelease:       {"release", BySession, LevelBase, recallsInode},
	OpReap:          {"reap", ByLeader, LevelBase, RecallsNothing},
	OpOpenSession:   {"open_session", ByAnyPeer, LevelBase, RecallsNothing},
	OpExpireSession: {"expire_session", ByLeader, LevelBase, RecallsNothing},
	OpSetNode:       {"set_node", ByLeader, LevelBase, RecallsNothing},
	OpSetDevice:     {"set_device", ByLeader, LevelBase, RecallsNothing},
	OpSetGroups:     {"set_groups", ByLeader, LevelBase, RecallsNothing},
	OpFeedDone:      {"feed_done", ByDeviceOwner, LevelBase, RecallsNothing},
	OpFillDone:      {"fill_done", ByDeviceOwner, LevelBase, RecallsNothing},
	OpDropGroups:    {"drop_groups", ByLeader, LevelBase, RecallsNothing},
	OpSetJob:        {"set_job", ByLeader, LevelBase, RecallsNothing},
	OpSurrender:     {"surrender", BySession, LevelBase, RecallsAttr},
	OpLock:          {"lock", BySession, LevelBase, RecallsNothing},
	OpSetConsumer:   {"set_consumer", ByConsumer, LevelBase, RecallsNothing},
	OpDropConsumer:  {"drop_consumer", ByLeader, LevelBase, RecallsNothing},
	OpRemoveNode:    {"remove_node", ByLeader, LevelBase, RecallsNothing},
	OpSetCA:         {"set_ca", ByFirstNode, LevelBase, RecallsNothing},
	OpAddToken:      {"add_token", ByLeader, LevelBase, RecallsNothing},
	OpUseToken:      {"use_token", ByLeader, LevelBase, RecallsNothing},
	OpRevoke:        {"revoke", ByLeader, LevelBase, RecallsNothing},
	OpSetReplica:    {"set_replica", ByLeader, LevelBase, RecallsNothing},
	OpGrantInos:     {"grant_inos", BySession, LevelBase, RecallsNothing},
	OpAcquire:       {"acquire", BySession, LevelBase, recallsInode},
	OpSetLevel:      {"set_level", ByLeader, LevelStored, RecallsNothing},
	OpSetSettings:   {"set_settings", ByLeader, LevelLayouts, RecallsNothing},

	OpAddAccessKey:    {"add_access_key", ByLeader, LevelObjects, RecallsNothing},
	OpRemoveAccessKey: {"remove_access_key", ByLeader, LevelObjects, RecallsNothing},

	OpSetVolume:      {"set_volume", ByLeader, LevelVolumes, recallsInode},
	OpRemoveVolume:   {"remove_volume", ByLeader, LevelVolumes, recallsInode},
	OpCreateSnapshot: {"create_snapshot", ByLeader, LevelVolumes, recallsInode | RecallsSnapshots},
	OpDeleteSnapshot: {"delete_snapshot", ByLeader, LevelVolumes, recallsInode | RecallsSnapshots},
	OpSetSchedule:    {"set_schedule", ByLeader, LevelVolumes, RecallsNothing},
	OpSetBackup:      {"set_backup", ByLeader, LevelVolumes, RecallsNothing},
	OpDropBackup:     {"drop_backup", ByLeader, LevelVolumes, RecallsNothing},
	OpAddDataKey:     {"add_data_key", ByLeader, LevelVolumes, RecallsNothing},
	// A cached extent stays correct until its stripe is deleted. The reader then fetches it again.
	OpRelocate: {"relocate", BySession, LevelVolumes, RecallsNothing},

	OpSetReplication: {"set_replication", ByLeader, LevelReplication, RecallsNothing},
	OpReplicate:      {"replicate", BySession, LevelReplication, RecallsNothing},
	OpStage:          {"stage", BySession, LevelReplication, RecallsNothing},
	OpMerge:          {"merge", BySession, LevelReplication, RecallsEntry | RecallsNewEntry | RecallsTargets | recallsInode},

	OpSetInlineLimit: {"set_inline_limit", ByLeader, LevelScale, RecallsNothing},
	OpSuspendSession: {"suspend_session", ByLeader, LevelSuspension, RecallsNothing},

	OpSetRangeHolder: {"set_range_holder", BySession, LevelRanges, RecallsNothing},

	OpSetGrant:       {"set_grant", ByLeader, LevelTenants, RecallsNothing},
	OpSetClientLimit: {"set_client_limit", ByLeader, LevelTenants, RecallsNothing},
	OpSetOwnerQuota:  {"set_owner_quota", ByLeader, LevelTenants, RecallsNothing},

	OpCheckpoint: {"checkpoint", ByLeader, LevelCheckpoints, RecallsNothing},
	OpReplay:     {"replay", ByLeader, LevelReplay, RecallsNothing},

	OpAcquireFile: {"acquire_file", BySession, LevelDelegations, RecallsAttr},
	OpSetMute:     {"set_mute", ByLeader, LevelMutes, RecallsNothing},
	OpMergePolicy: {"merge_policy", ByLeader, LevelSharedPolicies, recallsInode},
	OpService:     {"service", BySession, LevelContainment, RecallsNothing},
	OpNoteUseGap:  {"note_use_gap", ByLeader, LevelContainment, RecallsNothing},
	OpMarkOverdue: {"mark_overdue", ByLeader, LevelContainment, RecallsNothing},
}

func (k OpKind) rule() opRule {
	if !k.Valid() {
		return opRule{name: "unknown"}
	}
	return opRules[k]
}

// String returns the operation's name, or "unknown" if k is not valid.
func (k OpKind) String() string { return k.rule().name }

// Proposer returns who may propose the operation, or 0 if k is not valid.
func (k OpKind) Proposer() Proposer { return k.rule().proposer }

// OfLeader reports whether the operation is proposed without a session.
func (k OpKind) OfLeader() bool { return k.Valid() && k.Proposer() != BySession }

// MinLevel returns the lowest feature level that has the operation, or 0 if k is not valid.
func (k OpKind) MinLevel() Level { return k.rule().minLevel }

// Recalls reports whether the operation recalls any of the leases in set.
func (k OpKind) Recalls(set Recalls) bool { return k.rule().recalls&set != 0 }

// IsWriteBack reports whether op commits a change that the application has already seen succeed.
// Such a command waits while the metadata disks are full, because failing it would lose the change.
func (op Op) IsWriteBack() bool {
	return op.AtNS != 0 || op.Kind == OpSetAttr && op.Lease || op.Kind == OpWrite && op.Attr.MtimeNS != 0
}
