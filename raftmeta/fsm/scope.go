package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// NoIno is a number that no inode ever has.
const NoIno = cfs.Ino(cfs.MaxInoCounter)

// Scope applies a grant to requests. It replaces each inode outside the grant with one that does
// not exist, so a client cannot tell the two apart, and no lease on that inode is granted or
// recalled.
type Scope struct {
	vw    *view
	grant *cfs.Grant
}

// NewScope returns the scope of a grant in a state.
func NewScope(r Reader, g *cfs.Grant) *Scope { return &Scope{&inspect(r).view, g} }

// Err returns the first failure to read the state, which voids all results.
func (s *Scope) Err() error { return s.vw.Err() }

// VolumeMode returns what the grant allows in a volume, and whether it lists that volume or one
// above it.
func (s *Scope) VolumeMode(id cfs.VolumeID) (mode cfs.GrantMode, listed bool) {
	for {
		for i := range s.grant.Volumes {
			if v := &s.grant.Volumes[i]; v.Volume == id {
				mode, listed = max(mode, v.Mode), true
			}
		}
		if id == 0 || mode == cfs.GrantReadWrite {
			return mode, listed
		}
		id = s.vw.parentOf(id)
	}
}

// parentOf returns the parent of a volume, also of a deleted one, or 0 if that is unknown.
func (vw *view) parentOf(id cfs.VolumeID) cfs.VolumeID {
	if v, ok := txn.Load(&vw.View, schema.VolumeKey(id), schema.DecodeVolume); ok {
		return v.Parent
	}
	parent, _ := txn.Load(&vw.View, schema.FormerVolumeKey(id), schema.DecodeID)
	return cfs.VolumeID(parent)
}

func (s *Scope) covers(id cfs.VolumeID) bool {
	mode, _ := s.VolumeMode(id)
	return mode != cfs.GrantNone
}

// Mode returns what the grant allows for an inode.
func (s *Scope) Mode(i cfs.Ino) cfs.GrantMode {
	_, mode := s.resolve(i)
	return mode
}

// resolve returns an inode, or nil, and what the grant allows for it.
func (s *Scope) resolve(i cfs.Ino) (*schema.Inode, cfs.GrantMode) {
	if i.IsSnapshot() && !i.IsSnapshotsDir() {
		return s.resolvePast(i)
	}
	n, ok := s.vw.inode(i.Live())
	if !ok {
		return nil, cfs.GrantNone
	}
	mode, _ := s.VolumeMode(n.Volume)
	return n, mode
}

// resolvePast is resolve for an inode in a snapshot. The snapshot may be older than the volume, so
// an inode also counts if it was below the root of a granted volume, or below the snapshot's own
// directory if that is granted now. Its Volume is then that of this directory.
func (s *Scope) resolvePast(i cfs.Ino) (*schema.Inode, cfs.GrantMode) {
	snap, ok := s.vw.snapshotAt(schema.SlotKey(i.SnapshotSlot()))
	if !ok {
		return nil, cfs.GrantNone
	}
	then := inspect(&snapshotReader{live: s.vw.Base(), id: snap.ID})
	defer func() { s.vw.Fail(then.Err()) }()
	n, ok := then.inode(i.Live())
	switch {
	case !ok || n.Gen > snap.ID:
		return nil, cfs.GrantNone
	case s.covers(n.Volume):
		return n, cfs.GrantReadOnly
	}
	links := slices.Values([]cfs.Link{{Dir: n.Ino}})
	if !n.IsDir() {
		links = then.linksOf(n)
	}
	looks := 0
	for l := range links {
		if looks++; looks > maxLinkLooks {
			break
		}
		for _, dir := range then.ancestry(l.Dir, snap.Dir, snap.ID) {
			if now, mode := s.resolve(dir.Ino); mode != cfs.GrantNone && (now.IsVolumeRoot || now.Ino == snap.Dir) {
				n.Volume = now.Volume
				return n, cfs.GrantReadOnly
			}
		}
	}
	return nil, cfs.GrantNone
}

// Confine returns i if the grant allows at least a mode for it, and otherwise an inode that does
// not exist.
func (s *Scope) Confine(i cfs.Ino, least cfs.GrantMode) cfs.Ino {
	if i != 0 && s.Mode(i) < least {
		return NoIno
	}
	return i
}

// ConfineQuery restricts a query to the grant.
func (s *Scope) ConfineQuery(q *cfs.Query) {
	hidden := func(i cfs.Ino) bool { return s.Mode(i) == cfs.GrantNone }
	switch {
	case q.Kind == cfs.QueryLeaseRange:
		q.Ino = s.Confine(q.Ino, cfs.GrantClosing)
	case q.Kind == cfs.QuerySnapshots:
		q.Ino = cmp.Or(q.Ino, NoIno)
	case q.Kind == cfs.QueryOwnerQuotas:
		q.WithAttrs = false // The volumes above have other teams' usage.
	case q.Kind == cfs.QueryStatfs:
		q.Ino = q.Ino.Live()
	}
	q.Write = q.Write && s.Mode(q.Ino) > cfs.GrantReadOnly
	q.Ino, q.Dir, q.Snapshot = s.Confine(q.Ino, cfs.GrantReadOnly), s.Confine(q.Dir, cfs.GrantReadOnly), 0
	q.Ahead, q.Inos = slices.DeleteFunc(q.Ahead, hidden), slices.DeleteFunc(q.Inos, hidden)
	if q.ExportRoot != 0 && hidden(q.ExportRoot) {
		q.ExportRoot = cfs.RootIno
	}
}

// ConfineOp restricts an operation of a session to the grant. It returns cfs.ReadOnly for a change
// to a volume that the grant only reads.
func (s *Scope) ConfineOp(op *cfs.Op, sess cfs.SessionID) cfs.Kind {
	for _, i := range [...]*cfs.Ino{&op.Ino, &op.Dir, &op.NewDir} {
		if *i == 0 {
			continue
		}
		switch n, mode := s.resolve(*i); {
		case n == nil && !i.IsSnapshot(): // An earlier operation may still create it.
		case mode == cfs.GrantNone && (n == nil || i != &op.Ino || !s.gives(op, n, sess)):
			*i = NoIno
		case mode != cfs.GrantReadOnly || i.IsSnapshot() || ops.OnReadOnlyGrant(op) == ops.Allow:
		case op.Kind == cfs.OpSetAttr && op.Mask == cfs.SetRelatime && s.vw.Level() >= cfs.LevelSafeguards:
		case ops.OnReadOnlyGrant(op) == ops.Ignore:
			*i = NoIno // These operations never fail.
		default:
			return cfs.ReadOnly
		}
	}
	return cfs.KindOK
}

// gives reports whether an operation gives back something that the session has held since before
// its grant lost n.
func (s *Scope) gives(op *cfs.Op, n *schema.Inode, sess cfs.SessionID) bool {
	switch op.Kind {
	case cfs.OpSurrender:
		return n.Owner == sess
	case cfs.OpRelease:
		return s.vw.AnyKey(schema.HoldKey(n.Ino, sess))
	case cfs.OpSetRangeHolder:
		return !ops.AsRangeHolder(op).Holds && s.vw.AnyKey(schema.RangeHolderKey(sess, n.Ino))
	case cfs.OpLock:
		return (op.Lock.Type == cfs.LockNone || op.Flags&cfs.LockUnderLease != 0) &&
			s.vw.AnyKey(binary.BigEndian.AppendUint64(schema.Key(schema.PrefixLockedBy, uint64(sess)), uint64(n.Ino)))
	}
	return false
}

// MixedRows returns those of a file's extents for whose stripes the grant must not get tickets. ok
// is false if the file is not within the grant.
func (s *Scope) MixedRows(file cfs.Ino, xs []cfs.Extent) (rows []cfs.MixedRow, ok bool) {
	n, mode := s.resolve(file)
	if mode == cfs.GrantNone {
		return nil, false
	}
	var opened cfs.StripeID
	for i := range xs {
		switch x := &xs[i]; {
		case x.Kind != cfs.ExtentStripe || x.Len == uint64(x.StripeLen) || x.Stripe == opened:
		case s.opens(schema.RefOf(x)):
			opened = x.Stripe
		default:
			rows = append(rows, cfs.MixedRow{ExtentRow: cfs.ExtentRow{Ino: n.Ino, Map: n.MapAt(x.Off), Extent: *x}, Volume: n.Volume})
		}
	}
	return rows, true
}

// opens reports whether all bytes of a stripe are within the grant, or come from one of its clients
// that may still be committing them.
func (s *Scope) opens(ref cfs.StripeRef) bool {
	if row, ok := s.vw.stripe(ref); ok && s.covers(volumeOf(row)) {
		return true
	}
	writer, ok := txn.Load(&s.vw.View, schema.SessionKey(ref.Stripe.Session), schema.DecodeSession)
	return ok && writer.Grant == s.grant.ID && ref.Stripe.Counter >= writer.Floor
}
