package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// merger applies one step of the other site, on top of the namespace operations.
type merger struct {
	*tx
	op   *cfs.Op
	step repl.Step
}

func (t *tx) applyMerge(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	mg := merger{tx: t, op: op}
	k := mg.apply()
	if invariants.Enabled && k == cfs.KindOK {
		mg.checkMerged()
	}
	return k
}

// apply applies a repl.Step. It has no policy for conflicts: it refuses a step that was planned
// from another state, or that would not leave a tree. Quotas and permissions do not apply.
func (mg *merger) apply() cfs.Kind {
	op, s := mg.op, &mg.step
	switch {
	case !mg.features().paired:
		return cfs.Unsupported
	case repl.Decode(op.Value, s) != nil || s.Validate() != nil || !wellFormed(op, s):
		return cfs.Invalid
	}
	if s.Force && !mg.condition().Has(repl.Mirroring) || !mg.mayHavePolicies() {
		return cfs.Invalid
	}
	mg.merging = true
	mg.versions.observe(&s.Inode)
	n, exists := mg.inode(op.Ino)
	switch {
	case exists && s.Birth != nil:
		return cfs.Conflict
	case exists && !s.Fits(n.Mode&cfs.ModeType):
		return cfs.Invalid
	case len(s.Links) > 0 && !s.Links[0].Live():
		return mg.mergeRemoval(n)
	case s.Birth != nil:
		n = mg.absentInode(op.Ino)
		defer mg.images.coverRows(n)()
		if k := mg.mergeBirth(n, s.Birth); k != cfs.KindOK {
			return k
		}
	case !exists:
		return cfs.Conflict
	}
	return mg.mergeInto(n)
}

// mayHavePolicies reports whether the site accepts the parts of the step that concern policies.
func (mg *merger) mayHavePolicies() bool {
	s := &mg.step
	if !mg.features().listsPolicies {
		return len(s.Inherit) == 0 && !slices.ContainsFunc(s.Xattrs, func(x repl.Xattr) bool { return x.Name == repl.VolumeXattr && len(x.Value) > 0 })
	}
	return len(s.Inherit) <= repl.MaxPolicyBatch && !slices.ContainsFunc(s.Inherit, func(p repl.Policy) bool { return !p.Valid() || p.Dir == 0 })
}

// wellFormed reports whether a step and its operation agree.
func wellFormed(op *cfs.Op, s *repl.Step) bool {
	to := repl.Place{Dir: op.NewDir, Name: op.NewName}
	switch {
	case s.Ino != op.Ino || len(s.Links) > 1 || (op.Dir == 0) != (op.Name == "") || op.Hold || op.Lease,
		s.Content != nil && len(s.Content.Extents) > 0,
		len(op.Extents) > 0 && (s.Content == nil || s.Content.Omitted),
		s.PublishInode && (s.Birth == nil || !s.PublishLink):
		return false
	case len(s.Links) == 0:
		return s.Birth == nil && op.Dir == 0 && to == repl.Place{}
	case !s.Links[0].Live() && (s.Content != nil || s.Permissions != nil || s.Times != nil || len(s.Xattrs) > 0):
		return false
	}
	return s.Links[0].Place == to && (s.Birth == nil || op.Dir == 0)
}

func (mg *merger) mergeBirth(n *schema.Inode, b *repl.Birth) cfs.Kind {
	for _, queued := range [][]byte{schema.MapKey(schema.PrefixQueue, n.Ino, schema.XattrMap), schema.MapKey(schema.PrefixQueue, n.Ino, n.Map), schema.LockQueueKey(schema.LocksOfInode, uint64(n.Ino))} {
		if _, ok := mg.Get(queued); ok {
			return cfs.Busy // Rows of its earlier life are still being deleted.
		}
	}
	n.Mode, n.Rdev, n.BtimeNS, n.AtimeNS = b.Type, b.Rdev, b.BtimeNS, b.AtimeNS
	switch b.Type {
	case cfs.ModeDir:
		n.Size = cfs.BlockSize
	case cfs.ModeSymlink:
		n.Size = uint64(len(b.Target))
		mg.set(schema.TargetKey(n.Ino), schema.EncodeBytes([]byte(b.Target)))
	}
	mg.AddCounter(schema.Inodes, 1)
	return cfs.KindOK
}

// mergeInto sets the registers of an inode that stays, and stores it.
func (mg *merger) mergeInto(n *schema.Inode) cfs.Kind {
	op, s := mg.op, &mg.step
	before := n.Attr
	if len(s.Links) > 0 {
		// A client may have removed the last name since the step was planned. Its changes after
		// that were not published.
		s.Hint = s.Hint || n.Nlink == 0 && !n.IsNew()
		if k := mg.mergeLink(n); k != cfs.KindOK {
			return k
		}
	}
	if s.Content != nil {
		if k := mg.mergeContent(n, op, s.Content); k != cfs.KindOK {
			return k
		}
		mg.absences.noteChange(n, schema.Data, schema.Shape)
	}
	if s.Permissions != nil {
		mg.mergePermissions(n, s.Permissions, s.Force)
		mg.changedPermissions(n)
	}
	if s.Permissions != nil || len(s.Xattrs) > 0 {
		mg.absences.noteChange(n, schema.Perms)
	}
	if s.Times != nil && (n.IsNew() || s.Force || repl.Compare(s.Times.Version, n.Versions.Times) > 0) {
		n.Versions.Times, n.MtimeNS = s.Times.Version, s.Times.MtimeNS
		mg.absences.noteChange(n, schema.Times)
	}
	if (s.Content != nil || s.Permissions != nil) && n.IsRegular() && mg.privileged(n) && !mg.permissions(n).Covers(n.Versions.Content) {
		return cfs.Conflict
	}
	if s.Content != nil {
		n.ContentGen = mg.Index
	}
	if len(s.Xattrs) > 0 {
		n.Hints &^= schema.NoXattrs // They are set after the inode is stored.
	}
	mg.touch(n)
	for i := range s.Xattrs {
		if k := mg.mergeXattr(n, &s.Xattrs[i], s.Force); k != cfs.KindOK {
			return k
		}
	}
	policyWriter{mg.tx}.inherit(n.Ino, s.Inherit)
	mg.outbox.publishStep(n, s)
	mg.journal.recordStep(n, &before, op, s)
	if n.IsDir() && mg.Counter(schema.Relabelling) == uint64(schema.AnyVolume) {
		mg.relabelNext()
	}
	return cfs.KindOK
}

func (mg *merger) mergeContent(n *schema.Inode, op *cfs.Op, c *repl.Content) cfs.Kind {
	switch {
	case !n.IsNew() && n.Versions.Content != c.Base:
		return cfs.Conflict
	case !n.IsRegular() && len(op.Extents) > 0:
		return cfs.Invalid
	}
	if n.Versions.Content = c.Version; !n.IsRegular() {
		return cfs.KindOK
	}
	k := cfs.KindOK
	if len(op.Extents) > 0 {
		k = mg.stripes.admit(op)
	}
	switch {
	case k != cfs.KindOK:
	case c.Omitted:
		k = mg.useStage(n, c.Version)
	case c.Whole:
		k = mg.truncate(n, 0)
	case c.Cut != repl.NoCut:
		k = mg.truncate(n, c.Cut)
	}
	if k != cfs.KindOK {
		return k
	}
	n.Size = c.Size
	if mg.dropDigest(n); len(c.Digest) > 0 {
		n.Flags |= schema.HasDigest
		mg.storeXattr(n, cfs.XattrDigest, c.Digest)
	}
	return mg.putExtents(n, op.Extents)
}

func (mg *merger) mergePermissions(n *schema.Inode, p *repl.Permissions, force bool) {
	old := &repl.Permissions{}
	if !n.IsNew() {
		if old = mg.permissions(n); !force {
			p = old.Merged(p)
		}
	}
	n.Versions.Permissions, n.Mode, n.UID, n.GID = p.Version, n.Mode&cfs.ModeType|p.Mode, p.UID, p.GID
	set := func(name string, old, value []byte) {
		switch {
		case string(old) == string(value):
		case len(value) == 0:
			n.Flags &^= schema.ACLFlag(name)
			mg.del(schema.XattrKey(n.Ino, name))
		default:
			n.Flags |= schema.ACLFlag(name)
			mg.storeXattr(n, name, value)
		}
	}
	set(cfs.XattrACLAccess, old.AccessACL, p.AccessACL)
	set(cfs.XattrACLDefault, old.DefaultACL, p.DefaultACL)
	set(perm.CapabilityXattr, old.Capability, p.Capability)
}

// mergeXattr sets an extended attribute of a stored inode. Only force replaces a newer one.
func (mg *merger) mergeXattr(n *schema.Inode, x *repl.Xattr, force bool) cfs.Kind {
	old := mg.xattrRegister(n, x.Name)
	if known := !old.Removed || old.Version != (cfs.Version{}); known && !force && repl.Compare(old.Version, x.Version) >= 0 {
		return cfs.KindOK
	}
	mg.versions.setXattrVersion(n.Ino, x)
	switch volume := x.Name == repl.VolumeXattr; {
	case x.Removed && old.Removed, volume && x.Removed == old.Removed:
	case volume && x.Removed && mg.features().sharing && mg.dirSettings(n.Ino).Quota:
		return cfs.Conflict // It was set after the step was planned.
	case volume && x.Removed:
		return mg.dissolveVolume(n)
	case volume:
		mg.images.dying.ino = 0 // The inode's own record has its cover from here on.
		return mg.createVolume(n, len(x.Value) > 0)
	case x.Removed:
		mg.del(schema.XattrKey(n.Ino, x.Name))
	default:
		mg.storeXattr(n, x.Name, x.Value)
	}
	return cfs.KindOK
}
