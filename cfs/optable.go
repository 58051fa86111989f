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
)

// opRule has the columns of the operation table that OpKind's methods return. The table is in
// package internal/ops, which generates opRules.
type opRule struct {
	name     string // in logs and metric labels
	proposer Proposer
	minLevel Level
	recalls  Recalls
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
