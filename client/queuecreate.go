package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/perm"
)

// mayCreate reports whether this kind of create can be queued.
func (wb *writeBehind) mayCreate(cred cfs.Cred, op *cfs.Op) bool {
	if !wb.cfg.WriteBehind || cred.Enforce || !cfs.ValidName(op.Name) && !(op.Hold && op.Lease) {
		return false
	}
	switch op.Attr.Mode & cfs.ModeType {
	case cfs.ModeRegular, cfs.ModeDir:
		return wb.exclusive.mayHold(op.Attr.Mode)
	case cfs.ModeSymlink:
		return len(op.Value) > 0 && len(op.Value) <= cfs.MaxSymlink
	}
	return false
}

// create queues a create if the name is known to be free, or the file is to have none.
func (wb *writeBehind) create(ctx context.Context, cred cfs.Cred, op cfs.Op) (a cfs.Attr, ok bool, err error) {
	if !wb.mayCreate(cred, &op) {
		return a, false, nil
	}
	if i, known := wb.local.name(op.Dir, op.Name); !op.Hold && (!known || i != 0) {
		return a, false, nil
	}
	d := wb.inodes.find(op.Dir)
	if d == nil || !d.holdsLease() || !d.isDirectory() || !wb.loadDefaultACL(ctx, d) {
		return a, false, nil
	}
	if wb.hasQuotas() && d.admitGrowth(ctx, d.ownersOf(&op), 1) != nil {
		return a, false, nil // The leader decides.
	}
	by, err := wb.awaitTurn(ctx, cred)
	if err != nil {
		return a, false, err
	}
	if err := wb.inos.wait(ctx); err != nil {
		return a, false, err
	}
	wb.mu.Lock()
	defer wb.mu.Unlock()
	s := wb.sessions.Current()
	if op.Ino = wb.inos.peek(s); op.Ino == 0 {
		return a, false, nil
	}
	var n *inode
	if t := op.Attr.Mode & cfs.ModeType; t != cfs.ModeSymlink {
		n = wb.exclusive.newInode(op.Ino, wb.exclusive.describe(s, t == cfs.ModeDir, op.Dir))
	}
	a, ok = wb.queueCreate(d, n, s, by, op)
	if n != nil && !ok {
		n.mu.Lock()
		n.releaseLeaseLocked(s.ID)
		n.mu.Unlock()
		wb.inodes.settle(n)
	}
	if ok && a.IsDir() {
		wb.cache.NewListing(a.Ino, op.Dir, wb.cache.Clock())
	}
	return a, ok, nil
}

// queueCreate applies op to the directory d and the new inode n. The caller holds wb.mu.
func (wb *writeBehind) queueCreate(d, n *inode, s *session.Session, by author, op cfs.Op) (a cfs.Attr, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.mayQueueLocked(s) || !d.mayQueueClaimLocked(&op) {
		return a, false
	}
	dir := d.overlayLocked()
	if dir.Nlink >= cfs.MaxDirLinks || d.queued.defaultACL == nil {
		return a, false
	}
	op.AtNS = wb.changeTime(dir.CtimeNS)
	op.Exclusive = op.Exclusive || !op.Hold
	a, acls := createdAttr(&op, &dir, *d.queued.defaultACL, s.ID)
	if wb.confined() && perm.IsPrivileged(&a) {
		return a, false // The caller must learn whether the grant allows it.
	}
	a.Volume, _ = d.volumeLocked(0)
	p := newQueuedOp(s, by, op, effect{ino: op.Dir, n: d, isDir: true}, effect{ino: op.Ino, n: n})
	if a.IsDir() {
		p.effects[0].links = 1
	}
	if n != nil { // no other goroutine knows it yet
		n.mu.Lock()
		n.attr, n.volumeSeen = a, volumeSeen{a.Volume, max(d.attr.Gen, d.volumeSeen.version)}
		if n.queued.ops = 1; a.IsDir() {
			n.queued.defaultACL = &acls.inherited
		}
		n.xattrs.Store(acls)
		n.mu.Unlock()
	}
	ok = wb.push(p, func() bool {
		return op.Hold || wb.cache.SwapEntry(op.Dir, op.Name, 0, metacache.Entry{Ino: op.Ino, Mode: a.Mode & cfs.ModeType})
	})
	if !ok {
		if n != nil {
			n.mu.Lock()
			n.queued.ops = 0
			n.mu.Unlock()
		}
		return a, false
	}
	wb.inos.use(op.Ino)
	if op.Hold {
		d.queued.ops++
		d.state.Use(time.Now())
	} else {
		d.entryChangedLocked(p.effects[0].links, op.AtNS)
	}
	return a, true
}

// createdAttr returns the attributes that the cluster will give a new inode.
func createdAttr(op *cfs.Op, dir *cfs.Attr, defaultACL perm.ACL, s cfs.SessionID) (cfs.Attr, *inheritedACLs) {
	a := cfs.Attr{Ino: op.Ino, Mode: op.Attr.Mode & (cfs.ModeType | cfs.ModePerm), Nlink: 1, UID: op.Attr.UID, GID: op.Attr.GID, Map: 1,
		AtimeNS: op.AtNS, MtimeNS: op.AtNS, CtimeNS: op.AtNS, BtimeNS: op.AtNS}
	if dir.Mode&cfs.ModeSetgid != 0 {
		if a.GID = dir.GID; a.IsDir() {
			a.Mode |= cfs.ModeSetgid
		}
	}
	switch a.Mode & cfs.ModeType {
	case cfs.ModeSymlink:
		a.Size = uint64(len(op.Value))
		return a, noACLs()
	case cfs.ModeDir:
		a.Nlink, a.Size = 2, cfs.BlockSize
	}
	if op.Lease {
		a.Owner = s
	}
	if op.Hold {
		a.Nlink = 0
	}
	acls := inherit(&a, defaultACL, op.Flags)
	return a, acls
}
