package raftmeta

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/lease"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A close returns before its commit only under an exclusive lease. So before a directory is
// renamed, each other session with such a lease in that tree commits its closed data and its queued
// changes. One request for each session is enough, and it leaves the leases where they are, so a
// client that keeps writing cannot hold the rename up.

// unpublished returns those of the directories whose closed data the change has yet to wait for.
func (ch *change) unpublished(renamed []cfs.Ino) []cfs.Ino {
	if len(renamed) == 0 || !ch.l.holders.HasOthers(ch.cmd.Session) {
		return nil
	}
	return slices.DeleteFunc(renamed, func(dir cfs.Ino) bool { return slices.Contains(ch.published, dir) })
}

// publish waits until the data that other clients have closed in some trees is committed.
//
// This cannot deadlock. A client's commit queue never waits for a rename of a directory, and the
// change has not acquired anything yet that a commit could follow.
func (ch *change) publish(ctx context.Context, dirs []cfs.Ino) error {
	l := ch.l
	ch.published = append(ch.published, dirs...)
	writers, err := l.holders.Find(l.n.raftLog.View, dirs, ch.cmd.Session)
	if err != nil || len(writers) == 0 {
		return err
	}
	return l.awaitSyncs(ctx, ch.cmd.Session, writers, func(w *lease.Wait, id cfs.SessionID) {
		l.t.SyncClosed(w, id, dirs[0], l.now())
	})
}

// loadListed passes the exclusive leases that a watch lists to the index. It does not wait for
// that, because the watch also answers recalls, which must not become overdue.
func (l *leases) loadListed(m *wirepb.Watch) {
	id := cfs.SessionID(m.Session)
	l.mu.Lock()
	current := l.t.IsEpoch(id, m.Epoch)
	l.mu.Unlock()
	if !current { // An earlier leader may have granted more leases after the list was made.
		return
	}
	listed := make([]cfs.Ino, len(m.Exclusive.Inos))
	for k, i := range m.Exclusive.Inos {
		listed[k] = cfs.Ino(i)
	}
	go func() {
		if err := l.holders.Load(l.n.raftLog.View, id, listed); err != nil && !l.over() {
			l.n.cfg.Logger.Warn("cannot index the exclusive leases of a session", "session", id, "err", err)
		}
	}()
}
