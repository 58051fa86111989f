package ops

import "github.com/claudefs/claudefs/cfs"

const recallsInode = cfs.RecallsAttr | cfs.RecallsExclusive

// table has one row for each operation kind. Type row explains the columns.
var table = [...]row{
	// Changes of files and names.

	cfs.OpCreate: {
		name: "create", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: refuse,
		recalls: cfs.RecallsEntry,
		names:   AddsName, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpLink: {
		name: "link", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: refuse,
		recalls: cfs.RecallsEntry | recallsInode,
		names:   AddsName, keepsContent: yes, replacesFile: no, endsOrphan: no,
	},
	cfs.OpUnlink: {
		name: "unlink", level: cfs.LevelBase,
		laterVariants: []laterVariant{{hasPurgeFlags, cfs.LevelContainment}},
		proposer:      cfs.BySession, roles: allClients, leaderOnly: onlyIf(hasPurgeFlags), alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: allow, fencedUser: refuse,
		recalls: cfs.RecallsEntry | cfs.RecallsTargets,
		names:   RemovesName, keepsContent: no, replacesFile: onlyIf(queuedRemoval), endsOrphan: unless(keepsVictim),
	},
	cfs.OpRmdir: {
		name: "rmdir", level: cfs.LevelBase,
		laterVariants: []laterVariant{{prunesDir, cfs.LevelObjects}},
		proposer:      cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: allow, fencedUser: refuse,
		recalls: cfs.RecallsEntry | cfs.RecallsTargets,
		names:   RemovesName, keepsContent: no, replacesFile: no, endsOrphan: yes,
	},
	cfs.OpRename: {
		name: "rename", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: refuse,
		recalls: cfs.RecallsEntry | cfs.RecallsNewEntry | cfs.RecallsTargets,
		names:   MovesName, keepsContent: no, replacesFile: onlyIf(queuedRemoval), endsOrphan: unless(keepsVictim),
	},
	cfs.OpSetAttr: {
		name: "setattr", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		// A truncation may free space.
		readOnlySite: allowIf(recordsRead), readOnlyGrant: ignoreIf(recordsRead), fullDisk: allowIf(resizes), fencedUser: refuse,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: unless(resizes), replacesFile: onlyIf(resizes), endsOrphan: no,
	},
	cfs.OpSetXattr: {
		name: "setxattr", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: refuse,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: yes, replacesFile: no, endsOrphan: no,
	},
	cfs.OpRemoveXattr: {
		name: "removexattr", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: allow, fencedUser: refuse,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: yes, replacesFile: no, endsOrphan: no,
	},
	cfs.OpWrite: {
		name: "write", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: allowIf(accepted), readOnlyGrant: refuse, fullDisk: refuse, fencedUser: refuse,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: no, replacesFile: yes, endsOrphan: no,
	},

	// The restriper's operations.

	// Only the restriper may swap or relocate, because that changes neither mtime nor the journal.
	cfs.OpSwap: {
		name: "swap", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: trusted, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: allow,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: yes, replacesFile: no, endsOrphan: no,
	},
	// It recalls nothing: a cached extent stays correct until its stripe is deleted, and the reader
	// then fetches it again.
	cfs.OpRelocate: {
		name: "relocate", level: cfs.LevelVolumes,
		proposer: cfs.BySession, roles: trusted, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},

	// The state of a session: holds, leases and locks.

	cfs.OpRelease: {
		name: "release", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: allow, fullDisk: allow, fencedUser: allow,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: yes, replacesFile: no, endsOrphan: yes,
	},
	cfs.OpGrantInos: {
		name: "grant_inos", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: allow, fullDisk: allow, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpAcquire: {
		name: "acquire", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: onlyIf(approvedByLeader), alone: no,
		readOnlySite: allow, readOnlyGrant: ignore, fullDisk: allow, fencedUser: allow,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpAcquireFile: {
		name: "acquire_file", level: cfs.LevelDelegations,
		proposer: cfs.BySession, roles: allClients, leaderOnly: onlyIf(approvedByLeader), alone: no,
		readOnlySite: allow, readOnlyGrant: ignore, fullDisk: refuse, fencedUser: allow,
		recalls: cfs.RecallsAttr,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpSurrender: {
		name: "surrender", level: cfs.LevelBase,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: allow, fullDisk: allow, fencedUser: allow,
		recalls: cfs.RecallsAttr,
		names:   KeepsNames, keepsContent: yes, replacesFile: onlyIf(checksSuperseded), endsOrphan: no,
	},
	cfs.OpLock: {
		name: "lock", level: cfs.LevelBase,
		laterVariants: []laterVariant{{takesLockOver, cfs.LevelGateways}, {hasLeaseFlags, cfs.LevelDelegations}},
		proposer:      cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuseIf(locksForWriting), fullDisk: allow, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpSetRangeHolder: {
		name: "set_range_holder", level: cfs.LevelRanges,
		proposer: cfs.BySession, roles: allClients, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuseIf(takesRanges), fullDisk: refuseIf(takesRanges), fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	// A take changes the session's record in place, which no later failure of its command would undo.
	cfs.OpService: {
		name: "service", level: cfs.LevelContainment,
		proposer: cfs.BySession, roles: gateways, leaderOnly: no, alone: onlyIf(takesService),
		// A gateway must be able to fail over, and its records are bounded.
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: allow, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},

	// Replication from the other site.

	cfs.OpReplicate: {
		name: "replicate", level: cfs.LevelReplication,
		proposer: cfs.BySession, roles: servers, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpStage: {
		name: "stage", level: cfs.LevelReplication,
		proposer: cfs.BySession, roles: servers, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpMerge: {
		name: "merge", level: cfs.LevelReplication,
		proposer: cfs.BySession, roles: servers, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: allow,
		recalls: cfs.RecallsEntry | cfs.RecallsNewEntry | cfs.RecallsTargets | recallsInode,
		names:   KeepsNames, keepsContent: no, replacesFile: onlyIf(resizes), endsOrphan: no,
	},

	// The leader's operations that differ from a control row.

	cfs.OpSetVolume: {
		name: "set_volume", level: cfs.LevelVolumes,
		laterVariants: []laterVariant{{hasVolumeFlags, cfs.LevelPolicies}},
		proposer:      cfs.ByLeader, roles: noPeer, leaderOnly: no, alone: no,
		readOnlySite: refuseIf(createsVolume), readOnlyGrant: refuse, fullDisk: allow, fencedUser: allow,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpRemoveVolume: {
		name: "remove_volume", level: cfs.LevelVolumes,
		proposer: cfs.ByLeader, roles: noPeer, leaderOnly: no, alone: no,
		readOnlySite: refuse, readOnlyGrant: refuse, fullDisk: allow, fencedUser: allow,
		recalls: recallsInode,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpCreateSnapshot: {
		name: "create_snapshot", level: cfs.LevelVolumes,
		proposer: cfs.ByLeader, roles: noPeer, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: allow,
		recalls: recallsInode | cfs.RecallsSnapshots,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpSetBackup: {
		name: "set_backup", level: cfs.LevelVolumes,
		proposer: cfs.ByLeader, roles: noPeer, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: refuse, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},
	cfs.OpSetSchedule: {
		name: "set_schedule", level: cfs.LevelVolumes,
		laterVariants: []laterVariant{{limitsMounted, cfs.LevelContainment}},
		proposer:      cfs.ByLeader, roles: noPeer, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: allow, fencedUser: allow,
		recalls: cfs.RecallsNothing,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	},

	// Control operations that a peer sends without a session.

	cfs.OpOpenSession: control("open_session", cfs.LevelBase, cfs.ByAnyPeer, allClients, cfs.RecallsNothing),
	cfs.OpFeedDone:    control("feed_done", cfs.LevelBase, cfs.ByDeviceOwner, servers, cfs.RecallsNothing),
	cfs.OpFillDone:    control("fill_done", cfs.LevelBase, cfs.ByDeviceOwner, servers, cfs.RecallsNothing),
	cfs.OpSetConsumer: control("set_consumer", cfs.LevelBase, cfs.ByConsumer, trusted, cfs.RecallsNothing),
	cfs.OpSetCA:       control("set_ca", cfs.LevelBase, cfs.ByFirstNode, servers, cfs.RecallsNothing),

	// The leader's control operations.

	cfs.OpReap:            control("reap", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpExpireSession:   control("expire_session", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetNode:         control("set_node", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetDevice:       control("set_device", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetGroups:       control("set_groups", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpDropGroups:      control("drop_groups", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetJob:          control("set_job", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpDropConsumer:    control("drop_consumer", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpRemoveNode:      control("remove_node", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpAddToken:        control("add_token", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpUseToken:        control("use_token", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpRevoke:          control("revoke", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetReplica:      control("set_replica", cfs.LevelBase, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetLevel:        control("set_level", cfs.LevelStored, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetSettings:     control("set_settings", cfs.LevelLayouts, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpAddAccessKey:    control("add_access_key", cfs.LevelObjects, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpRemoveAccessKey: control("remove_access_key", cfs.LevelObjects, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpDeleteSnapshot:  control("delete_snapshot", cfs.LevelVolumes, cfs.ByLeader, noPeer, recallsInode|cfs.RecallsSnapshots),
	cfs.OpDropBackup:      control("drop_backup", cfs.LevelVolumes, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpAddDataKey:      control("add_data_key", cfs.LevelVolumes, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetReplication:  control("set_replication", cfs.LevelReplication, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetInlineLimit:  control("set_inline_limit", cfs.LevelScale, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSuspendSession:  control("suspend_session", cfs.LevelSuspension, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetGrant:        control("set_grant", cfs.LevelTenants, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetClientLimit:  control("set_client_limit", cfs.LevelTenants, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetOwnerQuota:   control("set_owner_quota", cfs.LevelTenants, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpCheckpoint:      control("checkpoint", cfs.LevelCheckpoints, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpReplay:          control("replay", cfs.LevelReplay, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpSetMute:         control("set_mute", cfs.LevelMutes, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpMergePolicy:     control("merge_policy", cfs.LevelSharedPolicies, cfs.ByLeader, noPeer, recallsInode),
	cfs.OpNoteUseGap:      control("note_use_gap", cfs.LevelContainment, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpMarkOverdue:     control("mark_overdue", cfs.LevelContainment, cfs.ByLeader, noPeer, cfs.RecallsNothing),
	cfs.OpResetTime:       control("reset_time", cfs.LevelSafeguards, cfs.ByLeader, noPeer, cfs.RecallsNothing),
}

// control returns the row of an operation that keeps the cluster running or frees space. It changes
// no user's files, so a read-only site and a full disk accept it.
func control(name string, level cfs.Level, proposer cfs.Proposer, roles roleSet, recalls cfs.Recalls) row {
	return row{
		name: name, level: level,
		proposer: proposer, roles: roles, leaderOnly: no, alone: no,
		readOnlySite: allow, readOnlyGrant: refuse, fullDisk: allow, fencedUser: allow,
		recalls: recalls,
		names:   KeepsNames, keepsContent: no, replacesFile: no, endsOrphan: no,
	}
}

// rowOf returns the row of a kind. The row of an invalid kind is empty: no role may propose it, and
// the state machine rejects it.
func rowOf(k cfs.OpKind) *row {
	if int(k) >= len(table) {
		return &table[0]
	}
	return &table[k]
}
