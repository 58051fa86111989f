package stream

import (
	"context"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// The inodes that are set aside are tried again every retryEvery, retryPage at a time.
const (
	retryEvery = 30 * time.Second
	retryPage  = 16
)

// beginSync starts a scan of the peer's inodes that have changed since the inbox was current. The
// peer's outbox records from here on, and takes over when the scan ends. If it has stopped again by
// then, the next scan covers only what has changed since now.
func (a *Applier) beginSync(ctx context.Context) error {
	if err := a.catchUp.begin(ctx); err != nil {
		return err
	}
	resp, err := a.call(ctx, &request{verb: verbBegin})
	if err != nil {
		return err
	}
	peer, in := resp.status, a.inbox
	if in.Stream != peer.Outbox.Stream {
		in.Covered = 0
	}
	if in.Stream, in.Position = peer.Outbox.Stream, peer.Outbox.Next; peer.Outbox.Stopped {
		in.Position-- // It has stopped again already. A pin may restart it at Next, which hides the gap.
	}
	in.Sync = &repl.Sync{Until: peer.Applied, StartedNS: a.Now().UnixNano(), Total: peer.Inodes}
	a.Log.Info("syncing with the other site", "inodes", peer.Inodes, "changed_after_index", in.Covered)
	_, err = a.commit(ctx, nil, repl.Control{Inbox: &in})
	return err
}

// peerStatus returns the state of replication at the other site.
func (a *Applier) peerStatus(ctx context.Context) (repl.Status, error) {
	resp, _, err := call(ctx, a.Peer, &request{verb: verbStatus, pairing: a.Pairing})
	if err != nil {
		return repl.Status{}, err
	}
	return *resp.status, nil
}

// scan returns the peer's next inodes that have changed since the inbox was current.
func (a *Applier) scan(ctx context.Context, from cfs.Ino, leastIndex uint64) (*response, error) {
	resp, err := a.call(ctx, &request{verb: verbScan, stream: a.inbox.Stream, ino: from, index: a.inbox.Covered, position: leastIndex})
	switch {
	case err != nil:
		return nil, err
	case resp.gap:
		return nil, errGap
	case resp.next != 0 && resp.next <= from:
		return nil, cfs.Errorf("sync", cfs.BadRequest, "the other site's scan makes no progress at inode %d", uint64(from))
	}
	return resp, nil
}

// addOwn extends a page of a mirroring site's first scan by its own inodes in the same range, which
// it may shorten. The peer lists none that it never had, or whose removal it has forgotten.
func addOwn(local fsm.Replica, from cfs.Ino, page *response) {
	own, _, next := local.Changed(from, 0, scanPage)
	if next != 0 && (page.next == 0 || next < page.next) {
		page.next = next
	}
	page.inos = slices.DeleteFunc(append(page.inos, own...), func(i cfs.Ino) bool { return page.next != 0 && i >= page.next })
}

// syncPage merges the next inodes of the scan.
func (a *Applier) syncPage(ctx context.Context) error {
	in, scan := a.inbox, *a.inbox.Sync
	resp, err := a.scan(ctx, cfs.Ino(scan.Next), scan.Until)
	if err == nil {
		err = a.view(func(local fsm.Replica) error {
			if local.Condition().Has(repl.Mirroring) && in.Covered == 0 {
				addOwn(local, cfs.Ino(scan.Next), resp)
			}
			return nil
		})
	}
	if err != nil {
		return err
	}
	scan.Next, scan.Done = uint64(resp.next), scan.Done+resp.passed
	scan.Total = max(scan.Total, scan.Done)
	if in.Sync = &scan; resp.next == 0 {
		if err := a.copyConflicts(ctx); err != nil {
			return err
		}
		// The first sync has no fallback snapshot, so it counts only once the stream has caught up.
		if in.Sync, in.Covered = nil, scan.Until; in.Syncs > 0 {
			in.Syncs++
		}
	}
	err = a.newJob("sync", scan.Until).run(ctx, resp.inos, repl.Control{Inbox: &in, DropStages: in.Sync == nil})
	if err == nil && in.Sync == nil {
		a.Log.Info("the sync has ended", "inodes", scan.Done)
		err = a.catchUp.check(ctx)
	}
	return err
}

// copyConflicts lists the conflicts that the peer has resolved while its outbox was stopped.
func (a *Applier) copyConflicts(ctx context.Context) error {
	var last *repl.Conflict
	for range repl.MaxConflicts/conflictPage + 1 {
		resp, err := a.call(ctx, &request{verb: verbConflicts, last: last})
		if err != nil || len(resp.conflicts) == 0 {
			return err
		}
		last = new(resp.conflicts[len(resp.conflicts)-1])
		if _, err := a.commit(ctx, nil, repl.Control{Reported: validConflicts(resp.conflicts)}); err != nil {
			return err
		}
	}
	return nil
}

func validConflicts(all []repl.Conflict) []repl.Conflict {
	return slices.DeleteFunc(all, func(c repl.Conflict) bool { return !c.Valid() })
}

// hastenRetry brings the retry forward if replayed entries name an inode that is set aside.
// Rewriting or removing the file is how a user ends the alarm.
func (a *Applier) hastenRetry(entries []*entry) error {
	return a.view(func(r fsm.Replica) error {
		aside := func(n repl.Inode) bool { return slices.Contains(r.SetAside(n.Ino, 1), n.Ino) }
		if len(r.SetAside(0, 1)) > 0 && slices.ContainsFunc(entries, func(e *entry) bool { return slices.ContainsFunc(e.Inodes, aside) }) {
			a.nextRetry = a.earliestRetry
		}
		return nil
	})
}

// retrySetAside tries the next inodes that are set aside. The next page waits several times as long
// as this one took, so that the stream keeps moving.
func (a *Applier) retrySetAside(ctx context.Context) error {
	var inos []cfs.Ino
	start := a.Now()
	err := a.view(func(r fsm.Replica) error {
		inos = r.SetAside(a.retryFrom, retryPage)
		return nil
	})
	if err == nil && len(inos) > 0 {
		j := a.newJob("slow", a.inbox.Covered)
		j.retrying = true
		err = j.run(ctx, inos, repl.Control{})
	}
	pause := 4 * a.Now().Sub(start)
	a.earliestRetry = a.Now().Add(pause)
	if len(inos) == retryPage {
		a.retryFrom = inos[len(inos)-1] + 1
	} else {
		a.retryFrom, pause = 0, max(pause, retryEvery)
	}
	a.nextRetry = a.Now().Add(pause)
	return err
}
