package fsm

import (
	"encoding/binary"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// checkName refuses what cannot be a name in a directory.
func checkName(name string) cfs.Kind {
	switch {
	case name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\x00"):
		return cfs.Invalid
	case len(name) > cfs.MaxName:
		return cfs.NameTooLong
	}
	return cfs.KindOK
}

// dir loads a directory in which the caller may look names up.
func (vw *view) dir(i cfs.Ino) (*schema.Inode, cfs.Kind) {
	n, ok := vw.inode(i)
	if !ok || n.Nlink == 0 {
		return nil, cfs.NotFound
	}
	if !n.IsDir() {
		return nil, cfs.NotDir
	}
	return n, vw.may(n, mayExec)
}

// entry returns the inode that a name resolves to.
func (vw *view) entry(dir cfs.Ino, name string) (*schema.Inode, cfs.Kind) {
	if len(name) > cfs.MaxName {
		return nil, cfs.NameTooLong
	}
	d, ok := txn.Load(&vw.View, schema.DirentKey(dir, name), schema.DecodeDirent)
	if !ok {
		return nil, cfs.NotFound
	}
	n, ok := vw.inode(d.Ino)
	if !ok {
		vw.Corrupt(schema.InodeKey(d.Ino))
		return nil, cfs.Corrupt
	}
	n.Claimant = d.Claimant
	return n, cfs.KindOK
}

func (t *tx) isEmpty(dir cfs.Ino) bool {
	return !t.AnyKey(schema.Key(schema.PrefixDirent, uint64(dir)))
}

func (t *tx) create(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if op.Name == "" && op.Hold {
		return t.tmpfile(op, res)
	}
	if k := checkName(op.Name); k != cfs.KindOK {
		return k
	}
	dir, k := t.dir(op.Dir)
	if k != cfs.KindOK {
		return k
	}
	open := !op.Exclusive && op.Attr.Mode&cfs.ModeType == cfs.ModeRegular
	switch old, k := t.entry(op.Dir, op.Name); {
	case k == cfs.KindOK && open && old.IsRegular():
		res.Attr, res.Dir = old.Attr, dir.Attr
		return cfs.KindOK
	case k == cfs.KindOK && open && old.IsDir():
		return cfs.IsDir
	case k == cfs.KindOK, hidesSnapshots(dir, op.Name, op):
		return cfs.Exists
	case k != cfs.NotFound:
		return k
	}
	if k := t.mayChange(dir); k != cfs.KindOK {
		return k
	}
	n, k := t.newInode(op, dir)
	if k != cfs.KindOK {
		return k
	}
	t.setEntry(dir, op.Name, n, t.claimantOf(op))
	t.addLink(n, op.Dir, op.Name)
	t.touch(n)
	t.changedDir(dir, res)
	res.Attr = n.Attr
	return cfs.KindOK
}

// tmpfile makes a regular file that has no name and that the session holds.
func (t *tx) tmpfile(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if op.Attr.Mode&cfs.ModeType != cfs.ModeRegular {
		return cfs.Invalid
	}
	dir, k := t.dir(op.Dir)
	if k == cfs.KindOK {
		k = t.mayChange(dir)
	}
	if k != cfs.KindOK {
		return k
	}
	n, k := t.newInode(op, dir)
	if k != cfs.KindOK {
		return k
	}
	n.Nlink = 0
	if !op.Exclusive {
		n.Flags |= schema.Linkable
	}
	t.hold(n.Ino, t.sess)
	t.touch(n)
	res.Attr = n.Attr
	return cfs.KindOK
}

// ownNew gives a new inode its owner, group and permissions.
func (t *tx) ownNew(n, dir *schema.Inode, umask uint32) cfs.Kind {
	if t.enforced() {
		n.UID, n.GID = t.cred.UID, t.cred.GID
	}
	n.Mode = perm.CreateMode(t.caller(), &dir.Attr, n.Mode)
	if dir.Mode&cfs.ModeSetgid != 0 { // BSD group semantics: the new inode takes the directory's group
		if n.GID = dir.GID; n.IsDir() {
			n.Mode |= cfs.ModeSetgid
		}
	}
	return t.inheritACL(n, dir, umask)
}

// newInode returns the inode that op creates in dir. It may change the link count of dir.
func (t *tx) newInode(op *cfs.Op, dir *schema.Inode) (*schema.Inode, cfs.Kind) {
	if k := t.mayCreateIn(dir, op); k != cfs.KindOK {
		return nil, k
	}
	n := &schema.Inode{Born: t.Index, Hints: t.birthHints()}
	n.Attr = cfs.Attr{Mode: op.Attr.Mode & (cfs.ModeType | cfs.ModePerm), Nlink: 1, UID: op.Attr.UID, GID: op.Attr.GID,
		Volume: dir.Volume, Map: 1, AtimeNS: t.Now, MtimeNS: t.Now, CtimeNS: t.Now, BtimeNS: t.Now}
	if op.Mask != 0 && t.Level() >= cfs.LevelObjects {
		if op.Mask&cfs.SetAtime != 0 {
			n.AtimeNS = op.Attr.AtimeNS
		}
		if op.Mask&cfs.SetMtime != 0 {
			n.MtimeNS = op.Attr.MtimeNS
		}
	}
	if op.Lease && (n.IsDir() || n.IsRegular()) && (t.since == 0 || op.Ino != 0) {
		n.Owner = t.sess
	}
	counter := t.Counter(schema.NextIno)
	if n.Ino = op.Ino; n.Ino == 0 {
		n.Ino = t.newIno(dir.Ino, counter)
		counter++
	} else if !t.mayNumber(n.Ino, dir.Ino) || !t.takeIno(n.Ino) {
		return nil, cfs.Conflict
	}
	if k := t.ownNew(n, dir, op.Flags); k != cfs.KindOK {
		return nil, k
	}
	switch n.Mode & cfs.ModeType {
	case cfs.ModeDir:
		if dir.Nlink >= cfs.MaxDirLinks {
			return nil, cfs.TooManyLinks
		}
		n.Nlink, n.Size, n.Parent = 2, cfs.BlockSize, dir.Ino
		dir.Nlink++
	case cfs.ModeSymlink:
		if len(op.Value) == 0 {
			return nil, cfs.NotFound // as symlink(2) says
		}
		if len(op.Value) > cfs.MaxSymlink {
			return nil, cfs.NameTooLong
		}
		n.Size = uint64(len(op.Value))
		t.set(schema.TargetKey(n.Ino), schema.EncodeBytes(op.Value))
	case cfs.ModeChar, cfs.ModeBlock:
		if t.enforced() {
			return nil, cfs.Permission
		}
		n.Rdev = op.Attr.Rdev
	case cfs.ModeRegular, cfs.ModeFIFO, cfs.ModeSocket:
	default:
		return nil, cfs.Invalid
	}
	if t.unprivileged() && perm.IsPrivileged(&n.Attr) {
		return nil, cfs.Permission
	}
	t.SetCounter(schema.NextIno, counter)
	t.AddCounter(schema.Inodes, 1)
	return n, cfs.KindOK
}

func (t *tx) link(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if k := checkName(op.Name); k != cfs.KindOK {
		return k
	}
	dir, k := t.dir(op.Dir)
	if k != cfs.KindOK {
		return k
	}
	n, ok := t.inode(op.Ino)
	if !ok {
		return cfs.NotFound
	}
	if _, exists := t.Get(schema.DirentKey(op.Dir, op.Name)); exists || hidesSnapshots(dir, op.Name, op) {
		return cfs.Exists
	}
	switch k := t.mayChange(dir); {
	case k != cfs.KindOK:
		return k
	case n.IsDir():
		return cfs.Permission
	case n.Nlink == 0 && n.Flags&schema.Linkable == 0:
		return cfs.NotFound
	case n.Nlink >= cfs.MaxLinks:
		return cfs.TooManyLinks
	}
	if k := t.linkIn(n, dir, op.Lease && t.features().delegates); k != cfs.KindOK {
		return k
	}
	if n.Nlink == 0 {
		n.Flags &^= schema.Linkable
		t.dropHolds(n.Ino)
	}
	n.Nlink++
	t.setEntry(dir, op.Name, n, t.claimantOf(op))
	t.addLink(n, op.Dir, op.Name)
	t.touchQueued(n, op.AtNS > 0 && t.features().delegates)
	t.changedDir(dir, res)
	res.Attr = n.Attr
	return cfs.KindOK
}

func (t *tx) unlink(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if ops.IsPurge(op) && t.features().contained && !t.isUnused(op) {
		return cfs.KindOK
	}
	dir, k := t.dir(op.Dir)
	if k != cfs.KindOK {
		return k
	}
	n, k := t.entry(op.Dir, op.Name)
	if k != cfs.KindOK {
		return k
	}
	if op.Ino != 0 && n.Ino != op.Ino {
		return cfs.Conflict
	}
	if k := t.mayRemove(dir, n); k != cfs.KindOK {
		return k
	}
	if n.IsDir() {
		return cfs.IsDir
	}
	t.deleteEntry(dir, op.Name, entryRemoved, n.Claimant)
	t.buryLink(n, op.Dir, op.Name)
	t.changedDir(dir, res)
	t.dropLink(n, op)
	res.Attr = n.Attr
	return cfs.KindOK
}

// dropLink takes one name from an inode that is not a directory. With the last
// one the inode goes, unless the session, or another, holds it.
func (t *tx) dropLink(n *schema.Inode, op *cfs.Op) {
	n.Nlink--
	t.followLinks(n)
	t.touchQueued(n, op.AtNS > 0 && t.features().delegates)
	if n.Nlink > 0 {
		return
	}
	held := op.Hold && t.hold(n.Ino, t.sess)
	for _, s := range op.Holds {
		held = t.hold(n.Ino, s) || held
	}
	if !held {
		t.destroy(n)
	}
}

// dropHolds ends all holds of an inode, which has got a name.
func (t *tx) dropHolds(i cfs.Ino) {
	var holders []cfs.SessionID
	t.Scan(schema.HoldKey(i, 0), schema.After(schema.Key(schema.PrefixHold, uint64(i))), func(k, _ []byte) bool {
		holders = append(holders, cfs.SessionID(binary.BigEndian.Uint64(k[9:])))
		return true
	})
	for _, s := range holders {
		t.del(schema.HoldKey(i, s))
		t.del(schema.HeldByKey(s, i))
	}
}

// release ends a session's hold; the last one takes an inode without names away.
func (t *tx) release(i cfs.Ino, s cfs.SessionID) cfs.Kind {
	t.del(schema.HoldKey(i, s))
	t.del(schema.HeldByKey(s, i))
	n, ok := t.inode(i)
	if !ok || n.Nlink > 0 {
		return cfs.KindOK
	}
	if !t.AnyKey(schema.Key(schema.PrefixHold, uint64(i))) {
		t.destroy(n)
	}
	return cfs.KindOK
}

func (t *tx) rmdir(op *cfs.Op, res *cfs.Result) cfs.Kind {
	dir, k := t.dir(op.Dir)
	if k != cfs.KindOK {
		return k
	}
	n, k := t.entry(op.Dir, op.Name)
	if k == cfs.KindOK {
		k = t.mayRemove(dir, n)
	}
	switch {
	case k != cfs.KindOK:
		return k
	case !n.IsDir():
		return cfs.NotDir
	case n.HasSnapshots || !t.isEmpty(n.Ino):
		return cfs.NotEmpty
	case ops.IsPruneDir(op) && t.Level() >= cfs.LevelObjects && (n.Ino != op.Ino || t.AnyKey(schema.XattrKey(n.Ino, "user."))):
		return cfs.Conflict
	}
	removedClaims{t.absences}.noteDirectoryGone(n, dir.Ino, op.Name)
	t.deleteEntry(dir, op.Name, entryRemoved, n.Claimant)
	t.buryLink(n, op.Dir, op.Name)
	dir.Nlink--
	t.changedDir(dir, res)
	t.destroy(n)
	n.Nlink = 0
	res.Attr = n.Attr
	return cfs.KindOK
}

// move is what a rename has found: both directories (the same one perhaps), what
// is moved, and what has the new name now (nil for nothing).
type move struct {
	from, to *schema.Inode
	src, dst *schema.Inode
}

func (t *tx) rename(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if op.Flags&^(cfs.RenameNoreplace|cfs.RenameExchange) != 0 || op.Flags == cfs.RenameNoreplace|cfs.RenameExchange {
		return cfs.Invalid
	}
	if k := checkName(op.NewName); k != cfs.KindOK {
		return k
	}
	mv, k := t.findMove(op)
	if k != cfs.KindOK {
		return k
	}
	switch {
	case op.Ino != 0 && (mv.dst == nil || mv.dst.Ino != op.Ino):
		return cfs.Conflict
	case mv.dst != nil && op.Flags == cfs.RenameNoreplace, mv.dst == nil && hidesSnapshots(mv.to, op.NewName, op):
		return cfs.Exists
	case mv.dst == nil && op.Flags == cfs.RenameExchange:
		return cfs.NotFound
	}
	if k := t.mayCross(op, mv); k != cfs.KindOK {
		return k
	}
	if k := t.mayMove(op, mv); k != cfs.KindOK {
		return k
	}
	switch {
	case mv.dst != nil && mv.dst.Ino == mv.src.Ino: // two names of one file: nothing to do
	case op.Flags == cfs.RenameExchange:
		k = t.exchange(op, mv)
	default:
		k = t.replace(op, mv)
		if mv.dst != nil {
			res.Attr = mv.dst.Attr
		}
	}
	if k != cfs.KindOK {
		return k
	}
	res.Dir = mv.from.Attr
	if mv.to != mv.from {
		res.NewDir = mv.to.Attr
	}
	return cfs.KindOK
}

func (t *tx) findMove(op *cfs.Op) (mv move, k cfs.Kind) {
	if mv.from, k = t.dir(op.Dir); k != cfs.KindOK {
		return mv, k
	}
	mv.to = mv.from
	if op.NewDir != op.Dir {
		if mv.to, k = t.dir(op.NewDir); k != cfs.KindOK {
			return mv, k
		}
	}
	if mv.src, k = t.entry(op.Dir, op.Name); k != cfs.KindOK {
		return mv, k
	}
	if mv.dst, k = t.entry(op.NewDir, op.NewName); k != cfs.KindOK && k != cfs.NotFound {
		return mv, k
	}
	return mv, cfs.KindOK
}

// maxDepth bounds the directories that a rename looks at: no path of PATH_MAX bytes names one that is deeper.
const maxDepth = 4096

// within is KindOK unless directory i is n or lies below it: then it is kind. Loop: it is too deep to say.
func (t *tx) within(i cfs.Ino, n *schema.Inode, kind cfs.Kind) cfs.Kind {
	if !n.IsDir() {
		return cfs.KindOK
	}
	for range maxDepth {
		if i == n.Ino {
			return kind
		}
		up, ok := t.inode(i)
		if !ok || up.Parent == i {
			return cfs.KindOK
		}
		i = up.Parent
	}
	return cfs.Loop
}

// mayMove refuses what a rename cannot do, and what its caller may not, in the order of
// do_renameat2 and vfs_rename of Linux.
func (t *tx) mayMove(op *cfs.Op, mv move) cfs.Kind {
	exchange := op.Flags == cfs.RenameExchange
	if mv.from != mv.to {
		k := t.within(mv.to.Ino, mv.src, cfs.Invalid)
		if k == cfs.KindOK && mv.dst != nil {
			full := cfs.NotEmpty
			if exchange {
				full = cfs.Invalid
			}
			k = t.within(mv.from.Ino, mv.dst, full)
		}
		if k != cfs.KindOK {
			return k
		}
	}
	return perm.CheckRename(t.caller(), &perm.Rename{
		FromDir: t.permInode(mv.from), ToDir: t.permInode(mv.to),
		Source: t.permInode(mv.src), Target: t.permInode(mv.dst), Exchange: exchange,
	})
}

// replace gives the source its new name; what had it loses it.
func (t *tx) replace(op *cfs.Op, mv move) cfs.Kind {
	if d := mv.dst; d != nil && d.IsDir() && (d.HasSnapshots || !t.isEmpty(d.Ino)) {
		return cfs.NotEmpty
	}
	if mv.src.IsDir() {
		if mv.from != mv.to && mv.dst == nil && mv.to.Nlink >= cfs.MaxDirLinks {
			return cfs.TooManyLinks
		}
		mv.from.Nlink--
		mv.to.Nlink++
		mv.src.Parent = mv.to.Ino
	}
	if mv.dst != nil && mv.dst.IsDir() {
		removedClaims{t.absences}.noteDirectoryGone(mv.dst, mv.to.Ino, op.NewName)
	}
	t.deleteEntry(mv.from, op.Name, entryRenamedAway, mv.src.Claimant)
	t.replaceEntry(mv.to, op.NewName, mv.dst, mv.src, t.claimantOf(op))
	t.moveLink(mv.src, op.Dir, op.Name, op.NewDir, op.NewName)
	t.moved(mv.src, mv.from.Volume, mv.to)
	t.touchQueued(mv.src, op.AtNS > 0 && t.Level() >= cfs.LevelCheckpoints)
	if d := mv.dst; d != nil {
		if t.buryLink(d, op.NewDir, op.NewName); d.IsDir() {
			mv.to.Nlink--
			t.destroy(d)
			d.Nlink = 0
		} else {
			t.dropLink(d, op)
		}
	}
	t.touchDir(mv.from)
	if mv.to != mv.from {
		t.touchDir(mv.to)
	}
	return cfs.KindOK
}

// exchange swaps two names.
func (t *tx) exchange(op *cfs.Op, mv move) cfs.Kind {
	if mv.src.IsDir() != mv.dst.IsDir() && mv.from != mv.to {
		into, out := mv.to, mv.from
		if mv.dst.IsDir() {
			into, out = out, into
		}
		if into.Nlink >= cfs.MaxDirLinks {
			return cfs.TooManyLinks
		}
		into.Nlink++
		out.Nlink--
	}
	t.replaceEntry(mv.from, op.Name, mv.src, mv.dst, schema.Claimant{})
	t.replaceEntry(mv.to, op.NewName, mv.dst, mv.src, schema.Claimant{})
	t.moveLink(mv.src, op.Dir, op.Name, op.NewDir, op.NewName)
	t.moveLink(mv.dst, op.NewDir, op.NewName, op.Dir, op.Name)
	t.moved(mv.src, mv.from.Volume, mv.to)
	t.moved(mv.dst, mv.to.Volume, mv.from)
	if mv.src.IsDir() {
		mv.src.Parent = mv.to.Ino
	}
	if mv.dst.IsDir() {
		mv.dst.Parent = mv.from.Ino
	}
	t.touch(mv.src)
	t.touch(mv.dst)
	t.touchDir(mv.from)
	if mv.to != mv.from {
		t.touchDir(mv.to)
	}
	return cfs.KindOK
}
