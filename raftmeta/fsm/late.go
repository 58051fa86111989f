package fsm

import (
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// A late operation is one that a client buffered before or during an absence. Its leases have not
// protected it, so it is compared with what other sessions have changed since.

// lateCheck checks the operations of a session that replays.
type lateCheck struct{ absenceTable }

// check returns why op must not be executed. It may weaken op, so that newer timestamps stay.
func (c lateCheck) check(op *cfs.Op) cfs.Kind {
	_, fenced := Fenced(op)
	switch {
	case op.Kind == cfs.OpSurrender:
		if n, ok := c.inode(op.Ino); ops.AsSurrender(op).FailIfSuperseded && (!ok || c.changed(n, schema.Data)) {
			return cfs.Superseded
		}
		return cfs.KindOK
	case c.writesFencedFile(op): // Even a write whose caller still waits was made under the lost lock.
		return cfs.Superseded
	case !fenced && !op.IsWriteBack():
		return cfs.KindOK
	case c.features().readOnly || c.Counter(schema.ReadOnlyChanged) > c.since:
		return cfs.ReadOnly
	case op.Kind == cfs.OpWrite:
		return c.write(op)
	case op.Kind == cfs.OpSetAttr:
		return c.setAttr(op)
	}
	return c.names(op)
}

// changed reports whether another session has changed one of the aspects during the absence.
func (c lateCheck) changed(n *schema.Inode, aspects ...schema.Aspect) bool {
	return n.Changes != nil && slices.ContainsFunc(aspects, func(a schema.Aspect) bool {
		_, at := n.Changes.Aspects[a].Except(c.sess)
		return at > c.since
	})
}

func (c lateCheck) changedAtAll(n *schema.Inode) bool {
	return c.changed(n, schema.Data, schema.Perms, schema.Times)
}

// follow moves the operation's time past another session's change of n.
func (c lateCheck) follow(n *schema.Inode) {
	if c.changedAtAll(n) && n.CtimeNS < math.MaxInt64 {
		c.Now = max(c.Now, n.CtimeNS+1)
	}
}

func (c lateCheck) write(op *cfs.Op) cfs.Kind {
	n, ok := c.inode(op.Ino)
	switch {
	case op.Flags&cfs.WriteAwaited != 0:
	case !ok || c.changed(n, schema.Shape) || c.changed(n, schema.Perms) && c.grantsPrivileges(n):
		return cfs.Superseded
	// An append replaces nothing. Writers under range leases expect others in the same file.
	case c.changed(n, schema.Data) && !ops.IsAppend(op) && (op.Flags&cfs.WriteRanged == 0 || !c.unwritten(n, op.Extents)):
		return cfs.Superseded
	case c.changed(n, schema.Data, schema.Times):
		op.Attr.MtimeNS = max(op.Attr.MtimeNS, min(n.MtimeNS, math.MaxInt64-1)+1)
	}
	if ok && c.changedAtAll(n) {
		op.Mask |= cfs.SetCtime
	}
	return cfs.KindOK
}

func (c lateCheck) grantsPrivileges(n *schema.Inode) bool {
	_, capability := c.Get(schema.XattrKey(n.Ino, perm.CapabilityXattr))
	return capability || perm.HasSetID(n.Mode)
}

// unwritten reports whether a file has no data in the ranges of extents.
func (c lateCheck) unwritten(n *schema.Inode, extents []cfs.Extent) bool {
	left := MaxReplaced
	for i := range extents {
		rows, more := c.fileRows(n, extents[i].Off, extents[i].End(), left)
		if more || slices.ContainsFunc(rows, func(x cfs.Extent) bool { return x.Kind != cfs.ExtentUnwritten }) {
			return false
		}
		left -= len(rows)
	}
	return true
}

func (c lateCheck) setAttr(op *cfs.Op) cfs.Kind {
	const perms = cfs.SetMode | cfs.SetUID | cfs.SetGID | cfs.SetKillPriv
	n, ok := c.inode(op.Ino)
	if !ok || op.Mask&perms != 0 && c.changed(n, schema.Perms) {
		return cfs.Superseded
	}
	// A set-ID bit must not apply to another client's content.
	setID := op.Mask&cfs.SetMode != 0 && perm.HasSetID(op.Attr.Mode)
	if !n.IsDir() && (setID || op.Mask&cfs.SetSize != 0) && c.changed(n, schema.Data) {
		return cfs.Superseded
	}
	if c.changed(n, schema.Data, schema.Times) {
		op.Mask &^= cfs.SetAtime | cfs.SetAtimeNow | cfs.SetMtime | cfs.SetMtimeNow
	}
	c.follow(n)
	return cfs.KindOK
}

// names checks a create, link, unlink, rmdir or rename.
func (c lateCheck) names(op *cfs.Op) cfs.Kind {
	if slices.ContainsFunc(op.ClaimIDs(), func(id uint64) bool { return c.touched(c.sess, c.since, id) }) {
		return cfs.Absent // It was broken after the admission, which now fails if it is repeated.
	}
	switch op.Kind {
	case cfs.OpCreate:
		c.raiseWatermark()
		return c.expect(op.Dir, op.Name, 0, false)
	case cfs.OpLink:
		if !c.features().delegates {
			break
		}
		if n, ok := c.inode(op.Ino); !ok || n.Nlink == 0 && n.Flags&schema.Linkable == 0 {
			return cfs.Superseded
		}
		return c.expect(op.Dir, op.Name, 0, false)
	case cfs.OpUnlink, cfs.OpRmdir:
		if n, ok := c.inode(op.Ino); op.Ino != NoIno && (!ok || n.Nlink == 0) {
			return cfs.Stale // Another client has removed it too.
		}
		return c.expect(op.Dir, op.Name, op.Ino, true)
	case cfs.OpRename:
		if k := c.expect(op.Dir, op.Name, op.Attr.Ino, false); k != cfs.KindOK {
			return k
		}
		return c.expect(op.NewDir, op.NewName, op.Ino, true)
	}
	return cfs.Invalid // Clients buffer nothing else.
}

// expect checks that a name resolves to an inode, or is free if that is 0. An inode that loses the
// name must also be unchanged.
func (c lateCheck) expect(dir cfs.Ino, name string, want cfs.Ino, loses bool) cfs.Kind {
	d, ok := c.inode(dir)
	if !ok {
		return cfs.Superseded
	}
	c.follow(d)
	switch n, k := c.entry(dir, name); {
	case k != cfs.KindOK && want == 0:
	case k != cfs.KindOK || n.Ino != want || loses && c.changedAtAll(n):
		return cfs.Superseded
	}
	return cfs.KindOK
}
