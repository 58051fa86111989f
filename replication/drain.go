package replication

import (
	"cmp"
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/link"
	"github.com/claudefs/claudefs/wire"
)

const (
	// maxDrainRounds ends a drain while clients keep writing. Each round applies one generation of
	// repairs at both sites, and a write is repaired at most 8 times.
	maxDrainRounds = 16
	// A drain polls the peer at a tenth of the time that it has taken so far, within these bounds.
	minDrainPoll = 2 * time.Millisecond
	maxDrainPoll = 200 * time.Millisecond
)

// drain returns when each site has applied what the other's clients had written before the call,
// the repairs that this caused, and shared policies. It outlasts outages and pauses, but not a
// hold.
func (l *leader) drain(ctx context.Context) error {
	d := &drainer{leader: l, start: time.Now()}
	if !l.stored.Load().needsLink() {
		return errUnpaired()
	}
	err := d.syncSessions(ctx)
	for round, idle := 0, false; err == nil && !idle && round < maxDrainRounds; round++ {
		idle, err = d.round(ctx)
	}
	if err == nil {
		err = d.settlePolicies(ctx)
	}
	if err == nil && d.rewound { // Its clients have yet to learn that it takes writes again.
		err = d.syncSessions(ctx)
	}
	return err
}

type drainer struct {
	*leader
	start   time.Time
	rewound bool // one of the sites was
}

// syncSessions makes the clients of both sites commit, and fetch the map.
func (d *drainer) syncSessions(ctx context.Context) error {
	err := d.view(func(r fsm.Replica) { d.rewound = r.Condition().Has(repl.Rewound) })
	if err = cmp.Or(err, d.site.SyncSessions(ctx)); err != nil {
		return err
	}
	return d.poll(ctx, func() (bool, error) {
		_, peer, err := d.exchange(ctx)
		if err == nil {
			d.rewound = d.rewound || peer.condition.Has(repl.Rewound)
			_, err = d.call(ctx, callCommit, nil)
		}
		return true, err
	})
}

// round waits until each site has applied the other's outbox as of the start of the round. It
// reports whether neither outbox has grown since, in which case no repair is under way.
func (d *drainer) round(ctx context.Context) (idle bool, err error) {
	var sent, due *report // this site's and the peer's, at the start
	err = d.poll(ctx, func() (bool, error) {
		own, peer, err := d.exchange(ctx)
		if err != nil {
			return false, err
		}
		if sent == nil || isObsolete(sent, own) || isObsolete(due, peer) {
			sent, due = own, peer
			return false, nil
		}
		// Both reports are later than both of those at the start. If no outbox has grown in between,
		// there was a moment at which they were as long as they are now.
		idle = own.status.Outbox.Next == sent.status.Outbox.Next && peer.status.Outbox.Next == due.status.Outbox.Next
		// An outbox retains the data of deleted files until its entries are acknowledged, which a
		// pause after the drain would prevent.
		acked := own.status.Outbox.First >= sent.status.Outbox.Next && peer.status.Outbox.First >= due.status.Outbox.Next
		return hasApplied(peer, sent) && hasApplied(own, due) && (acked || own.paused || peer.paused), nil
	})
	return idle, err
}

// isObsolete reports whether a site's earlier outbox position has stopped being a valid goal.
func isObsolete(then, now *report) bool {
	a, b := &then.status.Outbox, &now.status.Outbox
	return a.Stopped || b.Stopped || a.Stream != b.Stream
}

// poll calls check until it reports true, and retries transient errors.
func (d *drainer) poll(ctx context.Context, check func() (bool, error)) error {
	for {
		if !d.stored.Load().needsLink() {
			return errUnpaired()
		}
		if d.linkStatus().State == link.Connected {
			if done, err := check(); done && err == nil || err != nil && !wire.Transient(err) {
				return err
			}
		}
		if held := d.stored.Load().heldChanges(d.connectedPeer(d.linkStatus())); held != "" {
			return cfs.Errorf("", cfs.Conflict, "%s: %s", held, howToResolve)
		}
		if err := await(ctx, time.After(min(max(time.Since(d.start)/10, minDrainPoll), maxDrainPoll))); err != nil {
			return err
		}
	}
}
