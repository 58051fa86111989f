package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// merge applies a repl.Step. It has no policy for conflicts: it refuses a step that was planned
// from another state, or that would not leave a tree. Quotas and permissions do not apply.
func (t *tx) merge(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	var s repl.Step
	switch {
	case !t.features().paired:
		return cfs.Unsupported
	case repl.Decode(op.Value, &s) != nil || s.Validate() != nil || !wellFormed(op, &s):
		return cfs.Invalid
	}
	if s.Force && !t.condition().Has(repl.Mirroring) {
		return cfs.Invalid
	}
	t.out.merging = true
	t.observe(&s.Inode)
	n, exists := t.inode(op.Ino)
	switch {
	case exists && s.Birth != nil:
		return cfs.Conflict
	case exists && !s.Fits(n.Mode&cfs.ModeType):
		return cfs.Invalid
	case len(s.Links) > 0 && !s.Links[0].Live():
		return t.mergeRemoval(n, op, &s)
	case s.Birth != nil:
		n = t.absentInode(op.Ino)
		defer t.coverRows(n)()
		if k := t.mergeBirth(n, s.Birth); k != cfs.KindOK {
			return k
		}
	case !exists:
		return cfs.Conflict
	}
	return t.mergeInto(n, op, &s)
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

func (t *tx) mergeBirth(n *schema.Inode, b *repl.Birth) cfs.Kind {
	for _, queued := range [][]byte{schema.MapKey(schema.PrefixQueue, n.Ino, schema.XattrMap), schema.MapKey(schema.PrefixQueue, n.Ino, n.Map), schema.LockQueueKey(schema.LocksOfInode, uint64(n.Ino))} {
		if _, ok := t.get(queued); ok {
			return cfs.Busy // Rows of its earlier life are still being deleted.
		}
	}
	n.Mode, n.Rdev, n.BtimeNS, n.AtimeNS = b.Type, b.Rdev, b.BtimeNS, b.AtimeNS
	switch b.Type {
	case cfs.ModeDir:
		n.Size = cfs.BlockSize
	case cfs.ModeSymlink:
		n.Size = uint64(len(b.Target))
		t.set(schema.TargetKey(n.Ino), schema.EncodeBytes([]byte(b.Target)))
	}
	t.addMark(schema.Inodes, 1)
	return cfs.KindOK
}

// mergeInto sets the registers of an inode that stays, and stores it.
func (t *tx) mergeInto(n *schema.Inode, op *cfs.Op, s *repl.Step) cfs.Kind {
	before := n.Attr
	if len(s.Links) > 0 {
		// A client may have removed the last name since the step was planned. Its changes after
		// that were not published.
		s.Hint = s.Hint || n.Nlink == 0 && !n.IsNew()
		if k := t.mergeLink(n, op, s); k != cfs.KindOK {
			return k
		}
	}
	if s.Content != nil {
		if k := t.mergeContent(n, op, s.Content); k != cfs.KindOK {
			return k
		}
	}
	if s.Permissions != nil {
		t.mergePermissions(n, s.Permissions, s.Force)
	}
	if s.Times != nil && (n.IsNew() || s.Force || repl.Compare(s.Times.Version, n.Versions.Times) > 0) {
		n.Versions.Times, n.MtimeNS = s.Times.Version, s.Times.MtimeNS
	}
	if (s.Content != nil || s.Permissions != nil) && n.IsRegular() && t.privileged(n) && !t.permissions(n).Covers(n.Versions.Content) {
		return cfs.Conflict
	}
	t.touch(n)
	for i := range s.Xattrs {
		if k := t.mergeXattr(n, &s.Xattrs[i], s.Force); k != cfs.KindOK {
			return k
		}
	}
	t.publishStep(n, s)
	t.journalStep(n, &before, op, s)
	if n.IsDir() && t.mark(schema.Relabelling) == uint64(schema.AnyVolume) {
		t.relabelNext()
	}
	return cfs.KindOK
}

func (t *tx) mergeContent(n *schema.Inode, op *cfs.Op, c *repl.Content) cfs.Kind {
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
		k = t.takeExtents(op)
	}
	switch {
	case k != cfs.KindOK:
	case c.Omitted:
		k = t.useStage(n, c.Version)
	case c.Whole:
		k = t.truncate(n, 0)
	case c.Cut != repl.NoCut:
		k = t.truncate(n, c.Cut)
	}
	if k != cfs.KindOK {
		return k
	}
	n.Size = c.Size
	if t.dropDigest(n); len(c.Digest) > 0 {
		n.Flags |= schema.HasDigest
		t.set(schema.XattrKey(n.Ino, cfs.XattrDigest), schema.EncodeBytes(c.Digest))
	}
	return t.putExtents(n, op.Extents)
}

func (t *tx) mergePermissions(n *schema.Inode, p *repl.Permissions, force bool) {
	old := &repl.Permissions{}
	if !n.IsNew() {
		if old = t.permissions(n); !force {
			p = old.Merged(p)
		}
	}
	n.Versions.Permissions, n.Mode, n.UID, n.GID = p.Version, n.Mode&cfs.ModeType|p.Mode, p.UID, p.GID
	set := func(name string, old, value []byte) {
		switch {
		case string(old) == string(value):
		case len(value) == 0:
			n.Flags &^= schema.ACLFlag(name)
			t.del(schema.XattrKey(n.Ino, name))
		default:
			n.Flags |= schema.ACLFlag(name)
			t.set(schema.XattrKey(n.Ino, name), schema.EncodeBytes(value))
		}
	}
	set(cfs.XattrACLAccess, old.AccessACL, p.AccessACL)
	set(cfs.XattrACLDefault, old.DefaultACL, p.DefaultACL)
	set(perm.CapabilityXattr, old.Capability, p.Capability)
}

// mergeXattr sets an extended attribute of a stored inode. Only force replaces a newer one.
func (t *tx) mergeXattr(n *schema.Inode, x *repl.Xattr, force bool) cfs.Kind {
	old := t.xattrRegister(n, x.Name)
	if known := !old.Removed || old.Version != (cfs.Version{}); known && !force && repl.Compare(old.Version, x.Version) >= 0 {
		return cfs.KindOK
	}
	t.setXattrVersion(n.Ino, x)
	switch volume := x.Name == repl.VolumeXattr; {
	case x.Removed && old.Removed, volume && x.Removed == old.Removed:
	case volume && x.Removed && t.features().sharing && (Replica{t}).Settings(n.Ino).Quota:
		return cfs.Conflict // It was set after the step was planned.
	case volume && x.Removed:
		return t.dissolveVolume(n)
	case volume:
		t.dying.ino = 0 // The inode's own record has its cover from here on.
		return t.createVolume(n)
	case x.Removed:
		t.del(schema.XattrKey(n.Ino, x.Name))
	default:
		t.set(schema.XattrKey(n.Ino, x.Name), schema.EncodeBytes(x.Value))
	}
	return cfs.KindOK
}

// publishStep adds the values that this site has written to the outbox.
func (t *tx) publishStep(n *schema.Inode, s *repl.Step) {
	if !t.recording() {
		return
	}
	if s.PublishLink && len(s.Links) > 0 {
		t.publishLink(s.Ino, s.Links[0])
	}
	switch {
	case s.PublishInode:
		t.publishInode(n)
	case s.PublishPermissions && s.Permissions != nil:
		t.delta(s.Ino).Permissions = t.permissions(n)
	}
	if s.Hint {
		t.out.entry.Hints = append(t.out.entry.Hints, s.Ino)
	}
}

// journalStep records a step for the journal's consumers, as the operations that have its effect.
func (t *tx) journalStep(n *schema.Inode, before *cfs.Attr, op *cfs.Op, s *repl.Step) {
	if t.notes == nil {
		return
	}
	record := func(c cfs.Change) {
		c.Ino, c.Attr, c.Was = n.Ino, n.Attr, before.Gen
		t.record(&c)
	}
	switch {
	case s.Birth != nil:
		record(cfs.Change{Kind: cfs.OpCreate, Dir: op.NewDir, Name: op.NewName, Value: []byte(s.Birth.Target)})
	case op.Dir == 0 && op.NewDir != 0:
		record(cfs.Change{Kind: cfs.OpLink, Dir: op.NewDir, Name: op.NewName})
	case op.NewDir == 0 && op.Dir != 0 && n.IsDir():
		record(cfs.Change{Kind: cfs.OpRmdir, Dir: op.Dir, Name: op.Name})
	case op.NewDir == 0 && op.Dir != 0:
		record(cfs.Change{Kind: cfs.OpUnlink, Dir: op.Dir, Name: op.Name})
	case op.Dir != op.NewDir || op.Name != op.NewName:
		record(cfs.Change{Kind: cfs.OpRename, Dir: op.Dir, Name: op.Name, NewDir: op.NewDir, NewName: op.NewName})
	case s.Content == nil:
		record(cfs.Change{Kind: cfs.OpSetAttr})
	}
	if c := s.Content; c != nil && n.IsRegular() {
		xs := op.Extents
		if cut := min(c.Cut, before.Size); c.Whole && before.Size > 0 {
			xs = append([]cfs.Extent{{Len: before.Size}}, xs...)
		} else if !c.Whole && cut < before.Size {
			xs = append([]cfs.Extent{{Off: cut, Len: before.Size - cut}}, xs...)
		}
		if c.Omitted {
			xs = nil
		}
		record(cfs.Change{Kind: cfs.OpWrite, Extents: xs})
	}
}
