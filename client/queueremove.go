package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
)

// remove queues an unlink or rmdir; see lockVictim for the conditions.
func (wb *writeBehind) remove(ctx context.Context, cred cfs.Cred, kind cfs.OpKind, dir cfs.Ino, name string) (ok bool, err error) {
	if !wb.cfg.WriteBehind || cred.Enforce {
		return false, nil
	}
	i, known := wb.local.name(dir, name)
	d := wb.inodes.find(dir)
	if !known || i == 0 || d == nil || !d.holdsLease() {
		return false, nil
	}
	wb.wantVictim(ctx, i)
	by, err := wb.awaitTurn(ctx, cred)
	if err != nil {
		return false, err
	}
	wb.mu.Lock()
	defer wb.mu.Unlock()
	op := cfs.Op{Kind: kind, Dir: dir, Name: name, Ino: i, Lease: true}
	m, unlock := wb.inodes.lock(i) // blocks opens
	defer unlock()
	return wb.queueRemoval(d, m[i], by, op), nil
}

// queueRemoval applies op to the directory d and its entry n, which is nil if it is not in the
// table. The caller holds wb.mu and the table's lock for n.
func (wb *writeBehind) queueRemoval(d, n *inode, by author, op cfs.Op) bool {
	s := wb.sessions.Current()
	d.mu.Lock()
	defer d.mu.Unlock()
	v, ok := wb.lockVictim(d, n, s, op.Ino)
	if !ok {
		return false
	}
	defer v.unlock()
	if v.IsDir() != (op.Kind == cfs.OpRmdir) {
		return false
	}
	dir := d.overlayLocked()
	op.Hold = v.held
	op.AtNS = wb.changeTime(dir.CtimeNS, v.CtimeNS)
	p := newQueuedOp(s, by, op, effect{ino: op.Dir, n: d, isDir: true}, v.effect())
	if p.Victim = op.Ino; v.IsDir() {
		p.effects[0].links = -1
	}
	if !wb.push(p, func() bool { return wb.cache.SwapEntry(op.Dir, op.Name, op.Ino, metacache.Entry{}) }) {
		return false
	}
	d.speculative.Store(false)
	d.entryChangedLocked(p.effects[0].links, op.AtNS)
	v.unlink(&op)
	return true
}

// wantVictim asks for the exclusive lease of a file that is about to lose a name, if the removal
// could not be queued without it.
func (wb *writeBehind) wantVictim(ctx context.Context, i cfs.Ino) {
	if a, known := wb.local.attr(i); known && a.IsRegular() && (a.Nlink > 1 || wb.inodes.find(i) != nil) {
		wb.files.want(ctx, i)
	}
}

// victim is an inode that is about to lose a name.
type victim struct {
	cfs.Attr
	n    *inode // locked; nil if it is not in the table
	held bool   // it is open here
	// survives is set if it has another name.
	survives bool
	// storeFirst is set if its closed data is still needed; see queuedState.
	storeFirst bool
}

// lockVictim reports whether inode i can be removed from the locked directory d without a request,
// and locks it if so. It must have no entries, no commit that could follow its deletion, and no
// other client's exclusive lease, which the cluster grants to none while this one has d's. A file
// with other names needs this client's lease.
func (wb *writeBehind) lockVictim(d, n *inode, s *session.Session, i cfs.Ino) (l victim, ok bool) {
	if !d.mayQueueLocked(s) || d.c.keeps.has(i) { // Only holdTarget holds a kept file.
		return l, false
	}
	if n == nil {
		st := wb.leases.State()
		a, ok := wb.cache.Attr(i, st.LeaseGen)
		return victim{Attr: a}, ok && wb.leases.Now() < st.ReadUntil && !a.IsDir() && a.Nlink == 1 && (a.Owner == 0 || a.Owner == s.ID)
	}
	n.mu.Lock()
	l = victim{Attr: n.overlayLocked(), n: n}
	if l.survives = !l.IsDir() && l.Nlink > 1 && wb.mayQueueFiles() && n.mayQueueLocked(s); l.survives {
		return l, true
	}
	l.held = n.isOpen() && !n.state.Lease().Dir
	l.storeFirst = len(n.closes) > 0 && (n.commit != nil || wb.queue.IsNeeded(n.closes[0].barrier))
	ok = n.mayQueueLocked(s) && (n.commit == nil || l.storeFirst) && !l.HasSnapshots && (l.Nlink == 1 || l.IsDir() && wb.cache.IsEmpty(i))
	if !ok {
		n.mu.Unlock()
	}
	return l, ok
}

func (l *victim) unlock() {
	if l.n != nil {
		l.n.mu.Unlock()
	}
}

// effect returns the effect of the removal.
func (l *victim) effect() effect {
	if l.IsDir() {
		return effect{ino: l.Ino, n: l.n, links: -int(l.Nlink)}
	}
	return effect{ino: l.Ino, n: l.n, links: -1}
}

// unlink applies the operation that removes it.
func (l *victim) unlink(op *cfs.Op) {
	n := l.n
	if n == nil {
		return
	}
	if n.linksChangedLocked(l.effect().links, op.AtNS); l.survives {
		return
	}
	n.queued.storeFirst, n.queued.replaced = l.storeFirst, op.Kind == cfs.OpRename
	n.unlinkedLocked(l.held)
}
