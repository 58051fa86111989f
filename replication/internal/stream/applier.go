package stream

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// ackSpacing is the least time between two acknowledgements. Each is a log entry at the peer.
	ackSpacing = 50 * time.Millisecond
	// clockSlack is how far the peer's hybrid clock may be ahead of this site's if that is itself
	// ahead of the time. Both then advance by one nanosecond for each change.
	clockSlack = time.Millisecond
)

var (
	// errGap means that the peer's outbox does not continue at the inbox's position.
	errGap = errors.New("the other site no longer has the next changes")
	// errRestart means that the queued entries must be fetched again.
	errRestart = errors.New("the copied data can no longer be committed")
	// errTooLarge means that the plan for several entries does not fit one command.
	errTooLarge = errors.New("the changes do not fit one command")
)

// inodeError is a failure that concerns one inode, and must not stop the others. ino is 0 if it is
// not known which.
type inodeError struct {
	ino cfs.Ino
	err error
}

func (e *inodeError) Error() string { return fmt.Sprintf("inode %d: %v", uint64(e.ino), e.err) }
func (e *inodeError) Unwrap() error { return e.err }

// blame returns an inodeError if the peer has refused a request about an inode for a reason that
// other requests need not share.
func blame(i cfs.Ino, err error) error {
	switch cfs.KindOf(err) {
	case cfs.NoLease, cfs.NotLeader, cfs.Canceled, cfs.Closed, cfs.NoSession:
	default:
		if fromPeer(err) {
			return &inodeError{i, err}
		}
	}
	return err
}

// Applier merges the changes of the other site into this one.
type Applier struct {
	site
	received atomic.Uint64
	// withOrigins is set if the peer can say where the bytes of its stripes came from.
	withOrigins atomic.Bool
	// acked is the last inbox whose position can be acknowledged. progress is signaled when it
	// changes.
	acked    atomic.Pointer[repl.Inbox]
	progress chan struct{}

	// Only the goroutine that commits uses the rest.
	inbox   repl.Inbox
	sharing bool // the site is at cfs.LevelSharing
	copier  *copier
	spool   spool
	// passedSpool is set once the applier has needed more than an earlier one had left in the spool.
	passedSpool bool
	// strayStages is set if a plan may have staged content and then failed.
	strayStages bool
	catchUp     catchUp
	relief      relief
	queue       queue
	planBytes   uint64    // of file data, at which a plan of the slow path takes no more inodes
	refusals    int       // of the fast path, in a row
	slowBatch   int       // entries that the last slow path took, if it was recent
	sinceSlow   int       // entries replayed since then
	numbers     inoRange  // for conflict copies
	inlineFull  time.Time // when the site last refused inline data
	nextRetry   time.Time // of the inodes that are set aside
	retryFrom   cfs.Ino
	// earliestRetry is how far nextRetry may be brought forward without slowing the stream.
	earliestRetry time.Time
}

type inoRange struct{ next, end cfs.Ino }

// NewApplier returns the applier of a site.
func NewApplier(cfg Config) *Applier {
	a := &Applier{site: newSite(cfg), progress: make(chan struct{}, 1), planBytes: leastPlanBytes}
	a.copier = newCopier(&a.site, a.call)
	a.spool.a, a.catchUp.a, a.relief.a, a.queue.a = a, a, a, a
	return a
}

// ReceivedBytes returns the size of all responses so far.
func (a *Applier) ReceivedBytes() uint64 { return a.received.Load() }

func (a *Applier) call(ctx context.Context, req *request) (*response, error) {
	req.pairing = a.Pairing
	req.withOrigins = a.withOrigins.Load() && (req.verb == verbPull || req.verb == verbDescribe || req.verb == verbExtents)
	resp, size, err := call(ctx, a.Peer, req)
	a.received.Add(uint64(size))
	return resp, err
}

// Run applies changes until ctx ends, the peer cannot be reached or a command fails. It can be
// called again, and continues from the last command.
func (a *Applier) Run(ctx context.Context) error {
	if err := a.start(ctx); err != nil {
		return err
	}
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.Go(func() error { return a.acknowledge(ctx) })
	tasks.Go(func() (err error) {
		for err == nil {
			if a.inbox.Sync != nil {
				err = a.syncPage(ctx)
			} else {
				err = a.follow(ctx)
			}
			err = a.recover(ctx, err)
		}
		return err
	})
	return tasks.Wait()
}

// start loads the inbox, and ends the pin that an earlier applier may have left.
func (a *Applier) start(ctx context.Context) error {
	err := a.view(func(r fsm.Replica) error {
		a.setInbox(r.Inbox())
		a.sharing = r.Level() >= cfs.LevelSharing
		a.strayStages = true
		a.catchUp.load(r)
		return a.spool.load(r)
	})
	if err != nil {
		return err
	}
	a.refusals, a.nextRetry, a.planBytes, a.passedSpool = 0, time.Time{}, min(a.planBytes, leastPlanBytes), a.spool.end == 0
	if _, err = a.call(ctx, &request{verb: verbOrigins}); err != nil && !errors.Is(err, cfs.Unsupported) {
		return err
	}
	a.withOrigins.Store(err == nil)
	_, err = a.call(ctx, &request{verb: verbUnpin})
	return err
}

// recover handles the errors after which the applier can go on.
func (a *Applier) recover(ctx context.Context, err error) error {
	switch full, isFull := errors.AsType[*fullError](err); {
	case isFull:
		return a.relief.makeRoom(ctx, full)
	case errors.Is(err, errGap):
		return a.beginSync(ctx)
	case errors.Is(err, errRestart):
		return nil
	}
	return err
}

// trimSpool follows a commit. What an earlier applier has left stays until this one is past it.
func (a *Applier) trimSpool(ctx context.Context) error {
	if !a.passedSpool {
		return nil
	}
	return a.spool.trim(ctx)
}

func (a *Applier) setInbox(in repl.Inbox) {
	a.inbox = in
	if old := a.acked.Swap(&in); old == nil || old.Stream != in.Stream || old.Position != in.Position {
		select {
		case a.progress <- struct{}{}:
		default:
		}
	}
}

// acknowledge tells the peer how far the inbox is, at the start and whenever that changes.
func (a *Applier) acknowledge(ctx context.Context) error {
	for {
		if err := a.sendAck(ctx); err != nil {
			return err
		}
		if ctxtime.Sleep(ctx, ackSpacing) != nil {
			return canceled(ctx)
		}
		select {
		case <-a.progress:
		case <-ctx.Done():
			return canceled(ctx)
		}
	}
}

func (a *Applier) sendAck(ctx context.Context) error {
	in := a.acked.Load()
	_, err := a.call(ctx, &request{verb: verbAck, stream: in.Stream, position: in.Position})
	return err
}

// checkClock returns a *ClockError if a time of the peer is too far ahead.
func (a *Applier) checkClock(r fsm.Replica, latest uint64) error {
	now := uint64(max(a.Now().UnixNano(), 0))
	if latest <= now+uint64(MaxClockLead) || latest <= r.Counters().Clock+uint64(clockSlack) {
		return nil
	}
	return &ClockError{Time: latest, Lead: time.Duration(latest - now)}
}

// admit validates an inode of the peer, and translates its IDs.
func (a *Applier) admit(n *repl.Inode) error {
	err := n.Validate()
	if p := n.Permissions; err == nil && p != nil && a.IDs != nil {
		p.UID, p.GID = a.IDs.UID(p.UID), a.IDs.GID(p.GID)
		p.AccessACL, p.DefaultACL = a.translateACL(p.AccessACL), a.translateACL(p.DefaultACL)
		err = n.Validate()
	}
	return err
}

func (a *Applier) translateACL(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	acl, _ := perm.ParseACL(b)
	acl.MapIDs(func(id uint32) (uint32, bool) { return a.IDs.UID(id), true }, func(id uint32) (uint32, bool) { return a.IDs.GID(id), true })
	return acl.Encode()
}

func (a *Applier) observe(e Event) {
	if e.Applied = a.Now(); a.Observe != nil && e.Inodes > 0 {
		a.Observe(e)
	}
}
