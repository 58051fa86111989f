package raftmeta

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/lease"
)

const syncOp = "wait for the clients to commit"

// legacySyncTime is how long a client that ignores wire.RecallSync needs to commit a closed file by
// itself. Release 641886e starts the commit within 6 s.
const legacySyncTime = 7500 * time.Millisecond

// syncSessions returns when every session has committed what it had buffered at the call, and has
// the current map. A session that does not answer delays it until it is suspended.
func (ls *leaderState) syncSessions(ctx context.Context) error {
	ls.syncs.Add(1)
	defer ls.syncs.Add(-1)
	return ls.syncSelected(ctx, func(*fsm.Session) bool { return true })
}

// syncSelected is syncSessions for some sessions.
func (ls *leaderState) syncSelected(ctx context.Context, selected func(*fsm.Session) bool) error {
	open, err := control.Read(ls.host, fsm.Sessions)
	if err != nil {
		return err
	}
	var ids []cfs.SessionID
	for _, s := range open {
		if !isService(s.Name) && selected(&s) {
			ids = append(ids, s.ID)
		}
	}
	l := ls.leases
	return l.awaitSyncs(ctx, 0, ids, func(w *lease.Wait, id cfs.SessionID) { l.t.Sync(w, id, l.now()) })
}

// awaitSyncs calls ask for each of the sessions, with the lock held, and waits for their answers on
// behalf of a session.
func (l *leases) awaitSyncs(ctx context.Context, waiter cfs.SessionID, ids []cfs.SessionID, ask func(*lease.Wait, cfs.SessionID)) error {
	start := time.Now()
	var w lease.Wait
	defer l.cancel(&w)
	l.mu.Lock()
	for _, id := range ids {
		ask(&w, id)
		l.mu.yield()
	}
	l.mu.Unlock()
	if err := l.wait(ctx, waiter, &w, func() bool { return !w.Waiting() }); err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if late := w.Awaited(); ctx.Err() != nil && len(late) > 0 {
			return cfs.Errorf(syncOp, cfs.ContextKind(ctx.Err()), `%d sessions have not answered, among them %d: see "cfs admin sessions"`, len(late), late[0])
		}
		return err
	}
	if w.Unsynced {
		ctxtime.Sleep(ctx, legacySyncTime-time.Since(start))
	}
	if ctx.Err() != nil {
		return cfs.E(syncOp, cfs.ContextKind(ctx.Err()), ctx.Err())
	}
	return nil
}
