package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// fallbackPrefix starts the name of a fallback snapshot.
	fallbackPrefix = "before-sync-"
	// snapshotTime is the format of the time that follows the prefix.
	snapshotTime = "2006-01-02T15-04-05Z"
	// maxFallbackAge bounds how long inodes that are set aside keep the fallback snapshot. It holds
	// space, and a later sync needs a recent one.
	maxFallbackAge = time.Hour
)

// Fallback returns the snapshot of the root that has the site's last consistent state, while the
// live tree is none that the peer had. Its name is empty otherwise.
func Fallback(local fsm.Replica) cfs.Snapshot {
	return local.RootSnapshot(fallbackPrefix, fallbackSchedule(local.Inbox().Stream))
}

// fallbackTime returns when the fallback snapshot was taken, or the zero time if there is none.
func fallbackTime(local fsm.Replica) time.Time {
	taken, _ := time.Parse(snapshotTime, strings.TrimRight(strings.TrimPrefix(Fallback(local).Name, fallbackPrefix), "+"))
	return taken
}

// fallbackSchedule marks the fallback snapshot. No user's schedule can have this name. If the peer
// is restored or replaced, its stream changes, and the snapshot is left to the administrator: it
// may then have the only copy of some files.
func fallbackSchedule(stream uint64) string { return fmt.Sprintf("sync/%x", stream) }

// Snapshot takes a snapshot of the root, and returns its name: the prefix and the time. It waits
// while volumes are being converted. Unlike an administrator's, it succeeds even if users cannot
// browse it.
func Snapshot(ctx context.Context, cfg Config, prefix, schedule string) (string, error) {
	s := newSite(cfg)
	return s.snapshot(ctx, prefix, schedule)
}

// snapshotError is the state machine's refusal of a snapshot.
type snapshotError struct{ error }

func (e snapshotError) Unwrap() error { return e.error }

func (s *site) snapshot(ctx context.Context, prefix, schedule string) (string, error) {
	op := cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: prefix + s.Now().UTC().Format(snapshotTime), NewName: schedule}
	for {
		switch kind, err := s.State.Propose(ctx, op); {
		case err != nil || kind == cfs.KindOK:
			return op.Name, err
		case kind == cfs.Exists:
			op.Name += "+"
		case kind != cfs.Busy:
			return "", snapshotError{cfs.Errorf("", cfs.Invalid, "cannot take a snapshot of the root: %v; delete other snapshots first", kind)}
		case s.pause(ctx, busyPause) != nil:
			return "", canceled(ctx)
		}
	}
}

// catchUp covers the time in which the applier takes the peer's changes out of order. It keeps the
// fallback snapshot and the site's repl.Condition until the stream has passed all of those changes.
type catchUp struct {
	a      *Applier
	active bool
	goal   uint64 // the position at which it ends, or 0 if the peer has yet to be asked
}

func (c *catchUp) load(local fsm.Replica) {
	c.goal = 0
	c.active = local.Inbox().Syncs == 0 || local.Condition() != 0 || Fallback(local).Name != "" || local.Staged(repl.SpoolIno, cfs.Version{}) != 0
}

// begin precedes a sync. A rewound site stops mirroring if it may have changes that the peer has
// not seen. It can then merge instead: the peer collects the tombstone of a later removal only
// after it has seen everything before it.
func (c *catchUp) begin(ctx context.Context) error {
	c.extend()
	var condition repl.Condition
	var index uint64
	err := c.a.view(func(local fsm.Replica) error {
		condition, index = local.Condition(), local.RewoundIndex()
		return nil
	})
	if err != nil || !condition.Has(repl.Mirroring) || condition.Has(repl.Discarding) {
		return err
	}
	peer, err := c.a.peerStatus(ctx)
	if err != nil || hasSeen(&peer, index) {
		return err
	}
	return c.transition(ctx, repl.Transition{Clear: repl.Mirroring})
}

// hasSeen reports whether the peer has merged all changes of this site up to a log index.
func hasSeen(peer *repl.Status, index uint64) bool {
	return peer.Inbox.Covered >= index && peer.SetAside == 0
}

// HasUnsent reports whether this site may have changes that the peer has not merged.
func HasUnsent(local fsm.Replica, peer *repl.Status) bool {
	if condition := local.Condition(); condition.Has(repl.Mirroring) {
		return !condition.Has(repl.Discarding) && !hasSeen(peer, local.RewoundIndex())
	}
	first, next, ok := local.Positions(peer.Inbox.Stream)
	if !ok || peer.Inbox.Sync != nil || peer.Inbox.Position < first {
		return true
	}
	records, end := local.Records(peer.Inbox.Position, pullBytes)
	return end < next || slices.ContainsFunc(records, func(b []byte) bool {
		var r repl.Record
		return repl.Decode(b, &r) != nil || slices.ContainsFunc(r.Entries, func(e repl.Entry) bool { return len(e.Inodes)+len(e.Hints) > 0 })
	})
}

func (c *catchUp) transition(ctx context.Context, t repl.Transition) error {
	if !c.a.sharing {
		return nil
	}
	_, err := c.a.commit(ctx, nil, repl.Control{Transition: t})
	return err
}

// protect precedes a change that is out of order. It takes the fallback snapshot, unless the site
// has it, has given it up, or has never had a complete tree.
func (c *catchUp) protect(ctx context.Context) error {
	a, needed := c.a, false
	err := a.view(func(local fsm.Replica) error {
		needed = a.inbox.Syncs > 0 && !local.Condition().Has(repl.Incomplete) && Fallback(local).Name == ""
		return nil
	})
	if c.extend(); err != nil || !needed {
		return err
	}
	name, err := a.snapshot(ctx, fallbackPrefix, fallbackSchedule(a.inbox.Stream))
	if _, refused := errors.AsType[snapshotError](err); refused {
		a.Log.Error("files may be missing until the sync ends", "err", err)
		return c.transition(ctx, repl.Transition{Set: repl.Incomplete})
	}
	if err == nil {
		a.Log.Info("took a snapshot to keep until this site has caught up", "name", name)
	}
	return err
}

// extend makes the catch-up last until the stream has reached the peer's present state.
func (c *catchUp) extend() { c.active, c.goal = true, 0 }

// giveUp raises the alarm, and deletes the fallback snapshot.
func (c *catchUp) giveUp(ctx context.Context) error {
	c.extend()
	if err := c.transition(ctx, repl.Transition{Set: repl.Incomplete}); err != nil {
		return err
	}
	return c.dropFallback(ctx)
}

func (c *catchUp) dropFallback(ctx context.Context) error {
	op := cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: cfs.RootIno}
	err := c.a.view(func(local fsm.Replica) error {
		op.Name = Fallback(local).Name
		return nil
	})
	if err == nil && op.Name != "" {
		_, err = c.a.State.Propose(ctx, op) // It is refused only if an administrator was faster.
	}
	return err
}

// check ends the catch-up if the stream has reached its goal. While an inode is set aside, a
// recent fallback snapshot stays, and a rewound site stays so.
func (c *catchUp) check(ctx context.Context) error {
	a := c.a
	if !c.active || a.inbox.Sync != nil || a.inbox.Stream == 0 {
		return nil
	}
	if c.goal == 0 {
		peer, err := a.peerStatus(ctx)
		if err != nil || peer.Outbox.Stopped || peer.Outbox.Stream != a.inbox.Stream {
			return err // Another sync follows.
		}
		c.goal = peer.Outbox.Next
	}
	if a.inbox.Position < c.goal {
		return nil
	}
	var ended repl.Condition
	var aside, keep bool
	err := a.view(func(local fsm.Replica) error {
		if ended, aside = local.Condition(), len(local.SetAside(0, 1)) > 0; aside {
			ended, keep = ended&repl.Incomplete, a.Now().Sub(fallbackTime(local)) < maxFallbackAge
		}
		return nil
	})
	if err == nil && !keep {
		err = c.dropFallback(ctx)
	}
	if in := a.inbox; err == nil && in.Syncs == 0 {
		in.Syncs = 1
		_, err = a.commit(ctx, nil, repl.Control{Inbox: &in})
	}
	if err == nil && ended != 0 {
		err = c.transition(ctx, repl.Transition{Clear: ended})
	}
	if err != nil {
		return err
	}
	c.active, a.passedSpool = aside, true
	return a.trimSpool(ctx)
}
