package client

import (
	"cmp"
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
	if err := cmp.Or(wb.pace(ctx, 1), wb.queue.awaitRoom(ctx)); err != nil {
		return false, err
	}
	wb.mu.Lock()
	defer wb.mu.Unlock()
	op := cfs.Op{Kind: kind, Dir: dir, Name: name, Ino: i, Lease: true}
	m, unlock := wb.inodes.lock(i) // blocks opens
	defer unlock()
	return wb.queueRemoval(d, m[i], cred, op), nil
}

// queueRemoval applies op to the directory d and its entry n, which is nil if it is not in the
// table. The caller holds wb.mu and the table's lock for n.
func (wb *writeBehind) queueRemoval(d, n *inode, cred cfs.Cred, op cfs.Op) bool {
	st, s := wb.leases.State(), wb.sessions.Current()
	d.mu.Lock()
	defer d.mu.Unlock()
	v, ok := wb.lockVictim(d, n, s, st, op.Ino)
	if !ok {
		return false
	}
	defer v.unlock()
	if v.IsDir() != (op.Kind == cfs.OpRmdir) {
		return false
	}
	dir := d.overlayLocked()
	op.Hold = v.held
	op.AtNS = changeTime(dir.CtimeNS, v.CtimeNS)
	p := &queuedOp{sess: s, cred: cred, op: op, effects: []effect{{ino: op.Dir, n: d, isDir: true}, v.effect()}}
	if v.IsDir() {
		p.effects[0].links = -1
	}
	if !wb.push(p, func() bool { return wb.cache.SwapEntry(op.Dir, op.Name, op.Ino, metacache.Entry{}) }) {
		return false
	}
	d.entryChangedLocked(p.effects[0].links, op.AtNS)
	v.unlink(op.AtNS)
	return true
}

// victim is an inode that is about to lose its last name.
type victim struct {
	cfs.Attr
	n    *inode // locked; nil if it is not in the table
	held bool   // it is open here
}

// lockVictim reports whether inode i can be removed from the locked directory d without a request,
// and locks it if so. It must have no other name, no entries, no commit in flight and no other
// client's exclusive lease. No client can get that lease meanwhile, because only its creator gets a
// file's.
func (wb *writeBehind) lockVictim(d, n *inode, s *session.Session, st *session.LeaseState, i cfs.Ino) (l victim, ok bool) {
	if !d.mayQueueLocked(s, st) {
		return l, false
	}
	if n == nil {
		a, ok := wb.cache.Attr(i, st.LeaseGen)
		return victim{Attr: a}, ok && wb.leases.Now() < st.ReadUntil && !a.IsDir() && a.Nlink == 1 && (a.Owner == 0 || a.Owner == s.ID)
	}
	n.mu.Lock()
	l = victim{Attr: n.overlayLocked(), n: n, held: n.refs > 0 && !n.isDir}
	ok = n.mayQueueLocked(s, st) && !n.committing && n.sentAttrs.mask == 0 && !l.HasSnapshots && (l.Nlink == 1 || n.isDir && wb.cache.IsEmpty(i))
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

// unlink applies the removal at a time.
func (l *victim) unlink(at int64) {
	n := l.n
	if n == nil {
		return
	}
	n.queued.ops++
	n.queued.links += l.effect().links
	n.queued.attrs.add(0, &cfs.Attr{}, 0, at)
	n.unlinkedLocked(l.held)
}
