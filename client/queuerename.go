package client

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// rename queues the rename of a non-directory, if both directories are exclusively leased.
func (wb *writeBehind) rename(ctx context.Context, cred cfs.Cred, op cfs.Op) (ok bool, err error) {
	if !wb.cfg.WriteBehind || cred.Enforce || op.Flags&^cfs.RenameNoreplace != 0 || !cfs.ValidName(op.NewName) {
		return false, nil
	}
	i, known := wb.local.name(op.Dir, op.Name)
	j, knownToo := wb.local.name(op.NewDir, op.NewName)
	if !known || !knownToo || i == 0 || i == j || op.Ino != 0 && op.Ino != j || j != 0 && op.Flags != 0 || j == op.Dir || j == op.NewDir {
		return false, nil
	}
	a, known := wb.local.attr(i)
	from, to := wb.inodes.find(op.Dir), wb.inodes.find(op.NewDir)
	if !known || a.IsDir() || a.Owner != 0 && a.Owner != wb.sessions.Current().ID || from == nil || to == nil || !from.holdsLease() || !to.holdsLease() {
		return false, nil
	}
	if !inOneVolume(ctx, from, to) {
		return false, nil
	}
	if j != 0 {
		wb.wantVictim(ctx, j)
	}
	by, err := wb.awaitTurn(ctx, cred)
	if err != nil {
		return false, err
	}
	op.AtNS = a.CtimeNS
	at, ok := wb.lockAndRename(from, to, by, op, j, metacache.Entry{Ino: i, Mode: a.Mode & cfs.ModeType})
	if ok {
		wb.noteRenamed(i, lastRename{at, renameQueued})
	}
	return ok, nil
}

// lockAndRename locks the directories and the replaced inode j, which may be 0, for queueRename.
func (wb *writeBehind) lockAndRename(from, to *inode, by author, op cfs.Op, j cfs.Ino, moved metacache.Entry) (at int64, ok bool) {
	wb.mu.Lock()
	defer wb.mu.Unlock()
	op.Lease, op.Ino, op.Attr.Ino = true, j, moved.Ino
	m, unlock := wb.inodes.lock(j) // blocks opens
	defer unlock()
	from.mu.Lock()
	defer from.mu.Unlock()
	if from != to { // only the holder of wb.mu locks two directories
		to.mu.Lock()
		defer to.mu.Unlock()
	}
	return wb.queueRename(from, to, m[j], by, op, moved)
}

// queueRename applies a rename that replaces n, and returns its time, which is after op.AtNS.
func (wb *writeBehind) queueRename(from, to, n *inode, by author, op cfs.Op, moved metacache.Entry) (at int64, ok bool) {
	s := wb.sessions.Current()
	if !from.mayQueueLocked(s) || !to.mayQueueLocked(s) || !to.mayQueueClaimLocked(&op) {
		return 0, false
	}
	op.AtNS = wb.changeTime(op.AtNS, from.overlayLocked().CtimeNS, to.overlayLocked().CtimeNS)
	p := newQueuedOp(s, by, op, effect{ino: op.Dir, n: from, isDir: true})
	queued := &p.Ops[0]
	if p.Renamed = moved.Ino; from != to {
		p.effects = append(p.effects, effect{ino: op.NewDir, n: to, isDir: true})
	}
	var v victim
	if op.Ino != 0 {
		if v, ok = wb.lockVictim(to, n, s, op.Ino); !ok {
			return 0, false
		}
		defer v.unlock()
		if v.IsDir() {
			return 0, false
		}
		queued.Hold, queued.AtNS = v.held, max(op.AtNS, v.CtimeNS)
		p.effects = append(p.effects, v.effect())
	}
	if !wb.push(p, func() bool {
		if !wb.cache.SwapEntry(op.Dir, op.Name, moved.Ino, metacache.Entry{}) {
			return false
		}
		if wb.cache.SwapEntry(op.NewDir, op.NewName, op.Ino, moved) {
			wb.cache.InvalidateValues(moved.Ino)
			return true
		}
		if !wb.cache.SwapEntry(op.Dir, op.Name, 0, moved) {
			wb.cache.EvictListing(op.Dir)
		}
		return false
	}) {
		return 0, false
	}
	from.entryChangedLocked(0, queued.AtNS)
	if from != to {
		to.entryChangedLocked(0, queued.AtNS)
	}
	v.unlink(queued)
	return queued.AtNS, true
}
