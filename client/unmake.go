package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
)

// removeBehind takes a name from a directory that this session owns, in memory, and queues that; false where it must be done at
// once: somebody else may own what is behind it, this client has it open without owning it, or it is a directory that is
// not known to be empty. An error is ctx's.
func (c *Client) removeBehind(ctx context.Context, cred cfs.Cred, kind cfs.OpKind, dir cfs.Ino, name string) (ok bool, err error) {
	if !c.behind.on || cred.Enforce {
		return false, nil
	}
	i, known := c.cachedName(dir, name)
	d := c.find(dir)
	if !known || i == 0 || d == nil || !d.isOwned() {
		return false, nil
	}
	if err := c.roomBehind(ctx); err != nil {
		return false, err
	}
	c.behind.making.Lock()
	defer c.behind.making.Unlock()
	op := cfs.Op{Kind: kind, Dir: dir, Name: name, Ino: i, Lease: true}
	m, unlock := c.inodes.lock(i) // nobody opens it meanwhile
	defer unlock()
	return c.queueRemoval(d, m[i], cred, op), nil
}

// queueRemoval is queueCreate of an unlink or rmdir: the caller holds the lock of the table for n besides, which is nil where nothing
// is kept of what loses its name. Who has it open keeps it, as after any unlink.
func (c *Client) queueRemoval(d, n *inode, cred cfs.Cred, op cfs.Op) bool {
	st, s := c.leases.State(), c.sessions.Current()
	d.mu.Lock()
	defer d.mu.Unlock()
	lost, ok := c.losing(d, n, s, st, op.Ino)
	if !ok {
		return false
	}
	defer lost.unlock()
	if lost.IsDir() != (op.Kind == cfs.OpRmdir) {
		return false
	}
	dir := d.overlayLocked()
	op.Hold = lost.held
	op.AtNS = changeTime(dir.CtimeNS, lost.CtimeNS)
	p := &pending{sess: s, cred: cred, op: op, on: []pendingOn{{ino: op.Dir, n: d, isDir: true}, lost.on()}}
	if lost.IsDir() {
		p.on[0].links = -1
	}
	if !c.push(p, func() bool { return c.cache.SwapEntry(op.Dir, op.Name, op.Ino, metacache.Entry{}) }) {
		return false
	}
	d.changedNamesLocked(p.on[0].links, op.AtNS)
	lost.gone(op.AtNS)
	return true
}

// losing is an inode that is about to lose a name, with its attributes.
type losing struct {
	cfs.Attr
	n    *inode // locked; nil where nothing is kept of it
	held bool   // it is open here
}

// losing reports whether the name of inode i in directory d, which is locked, can be taken without asking: nobody else owns it, others see it by no other name, and if it is a
// directory it is empty. Unless it is, it is not locked. That nobody does stays so: files are owned by who has made them, directories by others only
// if this session does not own them.
func (c *Client) losing(d, n *inode, s *session.Session, st *session.LeaseState, i cfs.Ino) (l losing, ok bool) {
	if !d.mayNameLocked(s, st) {
		return l, false
	}
	if n == nil {
		a, ok := c.cache.Attr(i, st.LeaseGen)
		return losing{Attr: a}, ok && c.leases.Now() < st.ReadUntil && !a.IsDir() && a.Nlink == 1 && (a.Owner == 0 || a.Owner == s.ID)
	}
	n.mu.Lock()
	l = losing{Attr: n.overlayLocked(), n: n, held: n.refs > 0 && !n.isDir}
	ok = n.mayNameLocked(s, st) && !n.dirtyAwayLocked() && !l.HasSnapshots && (l.Nlink == 1 || n.isDir && c.cache.IsEmpty(i))
	if !ok {
		n.mu.Unlock()
	}
	return l, ok
}

func (l *losing) unlock() {
	if l.n != nil {
		l.n.mu.Unlock()
	}
}

// on is what a pending operation changes of it.
func (l *losing) on() pendingOn {
	if l.IsDir() {
		return pendingOn{ino: l.Ino, n: l.n, links: -int(l.Nlink)}
	}
	return pendingOn{ino: l.Ino, n: l.n, links: -1}
}

// gone takes note that it has lost the name at a time.
func (l *losing) gone(at int64) {
	n := l.n
	if n == nil {
		return
	}
	n.naming.queued++
	n.naming.links += l.on().links
	n.naming.set.add(0, &cfs.Attr{}, 0, at)
	n.vanishLocked(l.held)
}

// dirtyAwayLocked reports that a commit of the inode is on its way.
func (n *inode) dirtyAwayLocked() bool { return n.committing || n.sent.mask != 0 }
