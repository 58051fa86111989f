package stream

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/merge"
)

const (
	// A site gives up nothing while 1/roomyParts of it is free: its devices are then only late with
	// their deletions. Otherwise it frees 1/reliefParts of its capacity at a time.
	roomyParts  = 4
	reliefParts = 8
	// A file is emptied only if that frees 1/discardParts of the capacity.
	discardParts = 32
	// crampedFor is how long a site copies nothing ahead after it was full.
	crampedFor = time.Minute
)

// fullError means that this site has no space for the data of a file.
type fullError struct {
	ino     cfs.Ino
	drops   uint64 // copier.drops at the start of the failed fetch
	trimmed bool   // the spool has only what the failed transfer needs
}

func (e *fullError) Error() string {
	return "no space for the other site's data: delete snapshots or backups here, delete files at either site, or add devices"
}

func (e *fullError) Unwrap() error { return cfs.NoSpace }

// relief makes room at a full site, by giving up what the peer has deleted or replaced before its
// replacement has arrived. It never touches a user's snapshot.
type relief struct {
	a *Applier
	// A search that found nothing is repeated only after the peer's clock has passed fruitless, and
	// not before next.
	fruitless uint64
	next      time.Time
	// Until crampedUntil, entries are copied and applied one by one, which takes the least space.
	crampedUntil time.Time
}

func (r *relief) cramped() bool { return r.a.Now().Before(r.crampedUntil) }

// makeRoom takes the least harmful step that frees space. It returns full if there is none.
func (r *relief) makeRoom(ctx context.Context, full *fullError) error {
	retry := full.drops != r.a.copier.drops || !r.cramped() && r.a.inbox.Sync == nil
	if r.crampedUntil, r.a.planBytes = r.a.Now().Add(crampedFor), 1; retry {
		return nil
	}
	var space cfs.Statfs
	var fallback cfs.Snapshot
	var stages []cfs.Ino
	err := r.a.view(func(local fsm.Replica) error {
		space, fallback, stages = local.Space(), Fallback(local), local.Stages()
		return nil
	})
	if err != nil || space.FreeBytes > space.TotalBytes/roomyParts {
		return cmp.Or(err, error(full))
	}
	j := r.a.newJob("slow", r.a.inbox.Covered)
	freed, err := r.dropOldStages(ctx, j, stages)
	if !freed && err == nil && fallback.HeldBytes > 0 {
		freed, err = true, r.giveUp(ctx, "snapshot", fallback.Name)
	}
	if !freed && err == nil {
		freed, err = r.applyDeletions(ctx, j, full.ino, space.TotalBytes/reliefParts)
	}
	if !freed && err == nil || errors.As(err, &full) {
		freed, err = r.discardReplaced(ctx, j, full.ino, space)
	}
	if !freed && err == nil {
		return full
	}
	return err
}

func (r *relief) giveUp(ctx context.Context, what ...any) error {
	r.a.Log.Error("this site is full, so it gives up data that the other site has deleted or replaced", what...)
	return r.a.catchUp.giveUp(ctx)
}

// compare calls fn with the local state, and with the peer's state of each inode.
func (j *job) compare(ctx context.Context, inos []cfs.Ino, fn func(local fsm.Replica, theirs *repl.Inode)) error {
	if len(inos) == 0 {
		return nil
	}
	view, err := j.describe(ctx, &round{roots: inos})
	if err != nil {
		return err
	}
	return j.view(func(local fsm.Replica) error {
		for _, i := range inos {
			if theirs := view.Inodes[i]; theirs != nil {
				fn(local, theirs)
			}
		}
		return nil
	})
}

// dropOldStages drops the partial copies of content that the peer no longer has.
func (r *relief) dropOldStages(ctx context.Context, j *job, stages []cfs.Ino) (freed bool, err error) {
	var ops []cfs.Op
	err = j.compare(ctx, stages, func(local fsm.Replica, theirs *repl.Inode) {
		if len(local.StagedExtents(theirs.Ino, 0)) > 0 && (theirs.Content == nil || local.Staged(theirs.Ino, theirs.Content.Version) == 0) {
			ops = append(ops, cfs.Op{Kind: cfs.OpStage, Ino: theirs.Ino, Value: repl.Encode(&repl.Stage{})})
		}
	})
	if err == nil && len(ops) > 0 {
		_, err = j.commitOps(ctx, ops, repl.Control{})
	}
	return len(ops) > 0, err
}

// applyDeletions merges files that the peer has removed ahead of the stream, until they add up to
// enough bytes. If there are none, it merges those that the peer has truncated.
func (r *relief) applyDeletions(ctx context.Context, j *job, blocked cfs.Ino, enough uint64) (freed bool, err error) {
	start := j.Now()
	peer, err := j.peerStatus(ctx)
	if err != nil || peer.Counters.Clock == r.fruitless || start.Before(r.next) {
		return false, err
	}
	var removed, truncated []cfs.Ino
	for from, total := cfs.RootIno, uint64(0); from != 0 && total <= enough && len(removed)+len(truncated) < maxTried; {
		page, err := j.scan(ctx, from, j.index)
		if err != nil {
			return false, err
		}
		err = j.compare(ctx, page.inos, func(local fsm.Replica, theirs *repl.Inode) {
			i, c := theirs.Ino, theirs.Content
			if stored := local.Stored(i); c == nil && (stored > 0 && total <= enough || i == blocked) {
				removed, total = append(removed, i), total+stored
			} else if c != nil && c.Size < stored && repl.Compare(local.Content(i), c.Version) < 0 {
				truncated = append(truncated, i)
			}
		})
		if from = page.next; err != nil {
			return false, err
		}
	}
	if j.alone = len(removed) > 0; !j.alone {
		removed = truncated
	}
	if len(removed) == 0 {
		r.fruitless, r.next = peer.Counters.Clock, j.Now().Add(4*j.Now().Sub(start))
		return false, nil
	}
	if err := r.giveUp(ctx, "files", len(removed)); err != nil {
		return false, err
	}
	return true, j.mergeAll(ctx, removed)
}

// discardReplaced empties a file that the peer has rewritten in place, if the rewrite then fits.
func (r *relief) discardReplaced(ctx context.Context, j *job, i cfs.Ino, space cfs.Statfs) (freed bool, err error) {
	step := merge.Step{Source: merge.Source{Peer: true}}
	err = j.compare(ctx, []cfs.Ino{i}, func(local fsm.Replica, theirs *repl.Inode) {
		mine, c := local.Content(i), theirs.Content
		if c != nil && local.Stored(i) > space.TotalBytes/discardParts && mine != c.Version && repl.Join(repl.Includes(mine), c.Version.Seen) == c.Version.Seen {
			step.Ino, step.Content = i, &repl.Content{Version: c.Version, Base: mine, Whole: true}
		}
	})
	if err != nil || step.Content == nil {
		return false, err
	}
	kept, missing, err := j.measure(ctx, &step)
	var replaced uint64
	if err == nil {
		err = j.view(func(local fsm.Replica) error {
			replaced = local.Reclaimable(i, kept, Fallback(local).ID)
			return nil
		})
	}
	if err != nil || replaced <= space.TotalBytes/discardParts || replaced+space.FreeBytes < missing {
		return false, err
	}
	if err := r.giveUp(ctx, "ino", uint64(i)); err != nil {
		return false, err
	}
	step.Content.Version = merge.Discarded
	_, err = j.commit(ctx, []merge.Step{step}, repl.Control{})
	return true, err
}

// measure returns the local stripes that the content of a step may need, and how many of its bytes
// the site lacks.
func (j *job) measure(ctx context.Context, s *merge.Step) (kept map[cfs.StripeRef]bool, missing uint64, err error) {
	kept = map[cfs.StripeRef]bool{}
	var off uint64
	err = j.view(func(local fsm.Replica) error {
		off = local.Staged(s.Ino, s.Content.Version)
		return nil
	})
	for err == nil && off != repl.NoCut {
		var page *response
		if page, err = j.nextExtents(ctx, s, off); err != nil {
			break
		}
		if off = repl.NoCut; page.more {
			off = page.extents[len(page.extents)-1].End()
		}
		t := j.copier.newTransfer(ctx) // It is never started.
		err = j.view(func(local fsm.Replica) error {
			t.add(local, wantedBy(s, &page.extents, originsOf(page), false))
			return nil
		})
		for _, f := range t.fetches {
			if missing += f.size; f.local != nil {
				kept[stripeOf(&f.local[0])] = true
			}
		}
		t.release()
	}
	return kept, missing, err
}
