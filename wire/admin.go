package wire

// Verb is what an Admin request asks for. The numbers are stable.
type Verb uint32

// The verbs. Each line says who carries it out and which fields of wirepb.Admin it reads.
const (
	// VerbDeviceAdd opens a device, formats it if it is blank, and serves it; the server that is asked {Path, Force}.
	VerbDeviceAdd Verb = iota + 1
	// VerbDeviceRemove moves the shards of a device elsewhere, or computes them anew where it is lost; the leader {Device}.
	VerbDeviceRemove
	// VerbJobPause, VerbJobResume and VerbJobCancel change the job of a device; the leader {Device}.
	VerbJobPause
	VerbJobResume
	VerbJobCancel
	// VerbJobRate bounds what each node moves for a job in a second; the leader {Device, RateBytes: 0 for no bound}.
	VerbJobRate
	// VerbScrub begins a pass of the scrub now; the server that is asked {Device: 0 for all of it}.
	VerbScrub
	// VerbReconcile compares all shards with the stripe table now; the server that is asked {Device: 0 for all of it}.
	// With {Force}, it lets a stopped reclaim of one device proceed.
	VerbReconcile
	// VerbNodeDrain drains every device of a node, and VerbNodeRemove forgets one that is empty; the leader {Node}.
	VerbNodeDrain
	VerbNodeRemove
	// VerbVoterAdd makes a node a voter, once it has caught up as a learner; the leader {Node}.
	VerbVoterAdd
	// VerbVoterRemove makes a voter a node that only stores; the leader {Node}.
	VerbVoterRemove
	// VerbVoterReplace does both, the new one first; the leader {Node: the old one, Other: the new one}.
	VerbVoterReplace
	// VerbTokenCreate makes a token {Role, TTLMS, Uses, Text: its label, Grant: ID}: AdminReply.Token; the leader.
	VerbTokenCreate
	// VerbTokenRemove {Text: its id}; the leader.
	VerbTokenRemove
	// VerbRevoke refuses a key {Text: its id, Force}; the leader.
	VerbRevoke
	// VerbSessionExpire ends a session {Session}; the leader.
	VerbSessionExpire
	// VerbConsumerAdd and VerbConsumerRemove register a consumer of the journal {Text: its name}; the leader.
	VerbConsumerAdd
	VerbConsumerRemove
	// VerbUpgradeFinish raises the feature level if every server supports it; the leader.
	VerbUpgradeFinish
	// VerbRedundancySet sets the minimum redundancy {Text: "auto" or a cfs.Redundancy}; the leader.
	VerbRedundancySet
	// VerbReclaimRelease ends the hold on reclaim that a recovery sets; the leader.
	VerbReclaimRelease
	// VerbSlotAssign gives a slot to the device that already holds its shards, while reclaim is held;
	// the leader {Group, Slot, Source: the slot's present device, Device}.
	VerbSlotAssign
	// VerbJobRebalance starts a rebalance job; the leader {Device}.
	VerbJobRebalance
	// VerbSharedWritesSet sets cfs.Settings.BufferSharedWrites {Text: SharedWritesBuffered or
	// SharedWritesImmediate}, and waits until the clients follow it; the leader.
	VerbSharedWritesSet
	// VerbNodeOKToStop fails with cfs.Invalid if the cluster needs a node now; the leader {Node}.
	VerbNodeOKToStop
	// VerbNodeMaintenance starts planned work on a node; the leader {Node, Force, TTLMS: 0 ends it}.
	VerbNodeMaintenance
	// VerbGrantCreate creates a grant; the leader {Grant: Name, Limit, and Root, Path and Mode of each volume}.
	VerbGrantCreate
	// VerbGrantSet replaces the limit of a grant, and its volumes if it names any; the leader {Grant}.
	VerbGrantSet
	// VerbGrantRemove removes a grant and ends its sessions; the leader {Grant: Name}.
	VerbGrantRemove
	// VerbClientLimitSet sets the rate limit of a key; the leader {Text: its ID, Limit}.
	VerbClientLimitSet
	// VerbHealthMute mutes a health check; the leader {Text: its code, TTLMS: 0 for ever, Note}.
	VerbHealthMute
	// VerbHealthUnmute ends the mute of a health check; the leader {Text: its code}.
	VerbHealthUnmute
	// VerbClockReset sets the state's time back to the cluster's; the leader {}.
	VerbClockReset
)

// The modes of VerbSharedWritesSet.
const (
	SharedWritesBuffered  = "buffered"
	SharedWritesImmediate = "immediate"
)

// RecallKind is what a session is to give back, or to tell. The numbers are stable.
type RecallKind uint32

// The kinds of recalls. Each line says which fields of wirepb.Recall it reads.
const (
	// RecallAttr: the attributes and extents of {Ino} change. With {AttrsOnly} its bytes stay, and AckOpen
	// keeps a lease on them. With {Idle} nothing changes yet: AckClosed says that the file is not open.
	RecallAttr RecallKind = iota + 1
	// RecallName: the name {Dir, Name} changes.
	RecallName
	// RecallList: names of {Dir} change.
	RecallList
	// RecallOpen: {Ino} loses its last name; is it open? AckOpen or AckDropped.
	RecallOpen
	// RecallReport: somebody asks for the attributes of {Ino}, of which the session has the exclusive lease: AckReport.
	RecallReport
	// RecallExclusive: somebody needs {Ino}: what is kept back is to be committed, and the exclusive lease surrendered.
	RecallExclusive
	// RecallNames: another takes the exclusive lease of {Dir}: whatever is known of its names may change.
	RecallNames
	// RecallShare: another session opens {Ino}, and it or this one may write: what is written from now on is committed at once. Is
	// it open? AckDropped, AckOpen for reading alone, or AckWrites.
	RecallShare
	// RecallSync asks the session to commit everything that it has buffered, and to fetch the cluster
	// map: AckSynced. An older client answers AckDropped and does nothing. With Idle, it asks only
	// for the access times and the current UseReport. With {Ino}, a directory that is about to be
	// renamed, it asks only for the closed data and the queued changes; 0.6.0 commits everything.
	RecallSync
	// RecallRanges ends the session's range leases on {Ino}. It commits their data, and answers AckDropped.
	RecallRanges
	// RecallLocks asks the session to return its lock leases on {Ino}: AckDropped.
	RecallLocks
)

// AckKind is how a recall is answered. The numbers are stable.
type AckKind uint32

// The answers to recalls.
const (
	AckDropped AckKind = iota + 1 // the lease is given back, or the inode is not open
	AckOpen                       // the inode is open
	AckReport                     // with the attributes
	AckWrites                     // the inode is open, for writing too
	AckSynced                     // everything is committed
	AckClosed                     // the inode is not open, and its next open is a query
)
