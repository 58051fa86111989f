package client

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// replacing commits what is written to a file that is about to take the place of another: who writes a new version and renames it over
// the old one finds one of them whole after a crash, without fsync too. Where it cannot be committed the old one stays, and the
// rename is what tells of that: once, since the file may be written anew without an fsync.
func (c *Client) replacing(ctx context.Context, op *cfs.Op) error {
	if op.Flags != 0 {
		return nil
	}
	i, known := c.cachedName(op.Dir, op.Name)
	if !known && !slices.ContainsFunc(c.inodes.all(), (*inode).incomplete) {
		return nil
	}
	if !known {
		a, err := c.Lookup(ctx, op.Dir, op.Name)
		if err != nil {
			return nil // the rename says so itself
		}
		i = a.Ino
	}
	n := c.find(i)
	if n == nil || !n.incomplete() {
		return nil
	}
	if old, known := c.cachedName(op.NewDir, op.NewName); known && old == 0 {
		return nil
	}
	if err := n.flush(ctx); err != nil {
		return err
	}
	defer c.inodes.settle(n) // it may have stayed for this alone
	return n.untold()
}

// incomplete reports that the cluster lacks something that was written to a file here, and that no writer has been told so.
func (n *inode) incomplete() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dirtyLocked() || !n.isDir && n.lost.err != nil && !n.told
}

// renameBehind moves a name that is not a directory's between directories that this session owns, or within one, in memory, and
// queues that; false where it must be done at once. An error is ctx's.
func (c *Client) renameBehind(ctx context.Context, cred cfs.Cred, op cfs.Op) (ok bool, err error) {
	if !c.behind.on || cred.Enforce || op.Flags&^cfs.RenameNoreplace != 0 || !cfs.ValidName(op.NewName) {
		return false, nil
	}
	i, known := c.cachedName(op.Dir, op.Name)
	j, knownToo := c.cachedName(op.NewDir, op.NewName)
	if !known || !knownToo || i == 0 || i == j || op.Ino != 0 && op.Ino != j || j != 0 && op.Flags != 0 || j == op.Dir || j == op.NewDir {
		return false, nil
	}
	a, known := c.cachedAttr(i)
	from, to := c.find(op.Dir), c.find(op.NewDir)
	if !known || a.IsDir() || a.Owner != 0 && a.Owner != c.sessions.Current().ID || from == nil || to == nil || !from.isOwned() || !to.isOwned() {
		return false, nil
	}
	if !inOneVolume(ctx, from, to) {
		return false, nil
	}
	if err := c.roomBehind(ctx); err != nil {
		return false, err
	}
	op.AtNS = a.CtimeNS
	at, ok := c.renameOwned(from, to, cred, op, j, metacache.Entry{Ino: i, Mode: a.Mode & cfs.ModeType})
	if ok {
		c.movedAt(i, at)
	}
	return ok, nil
}

// renameNow commits a rename before it returns. The reply omits the moved inodes, and no recall
// invalidates an inode under this session's exclusive lease, so their ctime is updated here.
func (c *Client) renameNow(ctx context.Context, cred cfs.Cred, op cfs.Op) error {
	from, to := cfs.Link{Dir: op.Dir, Name: op.Name}, cfs.Link{Dir: op.NewDir, Name: op.NewName}
	type move struct {
		to    cfs.Link
		ino   cfs.Ino
		known bool
	}
	i, known := c.cachedName(from.Dir, from.Name)
	moves := []move{{to, i, known}}
	if op.Flags == cfs.RenameExchange {
		i, known = c.cachedName(to.Dir, to.Name)
		moves = append(moves, move{from, i, known})
	}
	res, err := c.doHolding(ctx, cred, op, to.Dir, to.Name)
	if err != nil || from == to || c.inodes.owned.Load() == 0 {
		return err
	}
	for _, m := range moves {
		if n := c.find(m.ino); m.known && (n == nil || n.renamedIn(&res.Dir)) {
			continue
		}
		if _, err := c.lookup(ctx, m.to.Dir, m.to.Name); err != nil { // the rename has still succeeded
			c.log.Debug("failed to fetch the attributes of a renamed inode", "name", m.to.Name, "err", err)
		}
	}
	return nil
}

// renamedIn takes the ctime of a renamed inode from its directory. It returns false if only the
// leader knows the result: a commit is in flight, or both names may have been links to the inode.
func (n *inode) renamedIn(dir *cfs.Attr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.own == ownNone || n.attr.Gen >= dir.Gen:
	case n.away || !n.isDir && n.attr.Nlink > 1:
		return false
	default:
		n.attr.CtimeNS = dir.CtimeNS
	}
	return true
}

// movedAt takes note that an inode got another name at a time. The answer to a rename does not say so.
func (c *Client) movedAt(i cfs.Ino, at int64) {
	if n := c.find(i); n != nil {
		n.mu.Lock()
		n.attr.CtimeNS = max(n.attr.CtimeNS, at)
		n.mu.Unlock()
	}
}

// renameOwned locks what a rename changes, by which inode j, or nothing, is replaced, and queues it.
func (c *Client) renameOwned(from, to *inode, cred cfs.Cred, op cfs.Op, j cfs.Ino, moved metacache.Entry) (at int64, ok bool) {
	c.behind.making.Lock()
	defer c.behind.making.Unlock()
	op.Lease, op.Ino = true, j
	m, unlock := c.inodes.lock(j) // nobody opens it meanwhile
	defer unlock()
	from.mu.Lock()
	defer from.mu.Unlock()
	if from != to { // who holds making alone locks two directories
		to.mu.Lock()
		defer to.mu.Unlock()
	}
	return c.queueRename(from, to, m[j], cred, op, moved)
}

// queueRename is queueRemoval of a rename, by which n, or nothing, is replaced, and returns its time: not before op.AtNS. The
// directories are locked.
func (c *Client) queueRename(from, to, n *inode, cred cfs.Cred, op cfs.Op, moved metacache.Entry) (at int64, ok bool) {
	st, s := c.leases.State(), c.sessions.Current()
	if !from.mayNameLocked(s, st) || !to.mayNameLocked(s, st) {
		return 0, false
	}
	op.AtNS = changeTime(op.AtNS, from.overlayLocked().CtimeNS, to.overlayLocked().CtimeNS)
	p := &pending{sess: s, cred: cred, op: op, on: []pendingOn{{ino: op.Dir, n: from, isDir: true}, {ino: moved.Ino, moves: true}}}
	if from != to {
		p.on = append(p.on, pendingOn{ino: op.NewDir, n: to, isDir: true})
	}
	var lost losing
	if op.Ino != 0 {
		if lost, ok = c.losing(to, n, s, st, op.Ino); !ok {
			return 0, false
		}
		defer lost.unlock()
		if lost.IsDir() {
			return 0, false
		}
		p.op.Hold, p.op.AtNS = lost.held, max(op.AtNS, lost.CtimeNS)
		p.on = append(p.on, lost.on())
	}
	if !c.push(p, func() bool {
		if !c.cache.SwapEntry(op.Dir, op.Name, moved.Ino, metacache.Entry{}) {
			return false
		}
		if c.cache.SwapEntry(op.NewDir, op.NewName, op.Ino, moved) {
			c.cache.InvalidateValues(moved.Ino)
			return true
		}
		c.cache.SwapEntry(op.Dir, op.Name, 0, moved)
		return false
	}) {
		return 0, false
	}
	from.changedNamesLocked(0, p.op.AtNS)
	if from != to {
		to.changedNamesLocked(0, p.op.AtNS)
	}
	lost.gone(p.op.AtNS)
	return p.op.AtNS, true
}
