package client

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// DefaultRestripeAge is how long a file must not have changed where RestripeConfig does not say.
	DefaultRestripeAge = 15 * time.Second
	// DefaultRestripeIdle is the rest after a pass that changed nothing where RestripeConfig does not say.
	DefaultRestripeIdle = 5 * time.Second
	// restripeWorkers bounds the windows in work at a time; each has a slab of a full stripe at most.
	restripeWorkers = 3
	// A query returns up to restripePage windows, or restripePagePerNode for each server.
	restripePage        = 64
	restripePagePerNode = 16
	// restripeShare is which part of the time a pass may keep the leader busy while it changes
	// nothing: 1 in so many.
	restripeShare = 10
	// restripeAnyway is how often all files are looked at though nothing changes: a clock may have been wrong.
	restripeAnyway = time.Hour
	// urgentFor is how long restriping ignores its rate limit and idle time after space was low, and
	// urgentIdle is its idle time meanwhile.
	urgentFor  = 10 * time.Second
	urgentIdle = 20 * time.Millisecond
)

// RestripeConfig says how much Restripe may do.
type RestripeConfig struct {
	RateBytes int64         // bound of the bytes read and written in a second, parity too; 0: none
	MinAge    time.Duration // a file is left alone until it has not changed for so long; 0: DefaultRestripeAge
	Idle      time.Duration // rest after a pass that changed nothing; 0: DefaultRestripeIdle
	Logger    *slog.Logger  // nil: the client's
	// Node, if set, is the server that the client runs in. Restripe then shares a backlog with the
	// other servers, each of which has its own rate.
	Node cfs.NodeID
}

// Restripe writes anew, until ctx ends, what the cluster finds worth it: small
// extents become large ones, three copies become full stripes, and what was written
// while devices were missing, or lies on one that leaves, goes to whole groups. No
// byte and no time of a file changes. Bytes that are overwritten meanwhile keep their new
// data. While space is low it runs at full speed, because writers depend on the space that it
// frees. The error is nil unless the client is closed first.
func (c *Client) Restripe(ctx context.Context, cfg RestripeConfig) error {
	r := c.newRestriper(cfg)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	for {
		rewritten, err := r.pass(ctx)
		switch {
		case c.ctx.Err() != nil:
			return cfs.E("restripe", cfs.Closed, nil)
		case ctx.Err() != nil:
			return nil
		case err != nil:
			r.failed(err)
		}
		if rewritten == 0 || err != nil {
			r.rest(ctx)
		}
	}
}

func (c *Client) newRestriper(cfg RestripeConfig) *restriper {
	if cfg.MinAge == 0 {
		cfg.MinAge = DefaultRestripeAge
	}
	if cfg.Idle == 0 {
		cfg.Idle = DefaultRestripeIdle
	}
	if cfg.Logger == nil {
		cfg.Logger = c.log
	}
	return &restriper{c: c, cfg: cfg, log: cfg.Logger, pace: newPace(cfg.RateBytes, c.spaceWasLow), told: map[cfs.Kind]bool{}, resting: map[cfs.NodeID]time.Time{}}
}

// rest waits for the idle time, or until space is low.
func (r *restriper) rest(ctx context.Context) {
	for end := time.Now().Add(r.cfg.Idle); ctx.Err() == nil && time.Now().Before(end); {
		if ctxtime.Sleep(ctx, min(urgentIdle, time.Until(end))); r.c.spaceWasLow() {
			return
		}
	}
}

// spaceWasLow reports whether space has been low within urgentFor.
func (c *Client) spaceWasLow() bool {
	return time.Since(time.Unix(0, c.sessions.SpaceLowNS.Load())) < urgentFor
}

// restriper is a run of Restripe.
type restriper struct {
	c    *Client
	cfg  RestripeConfig
	log  *slog.Logger
	pace pace

	mu   sync.Mutex
	told map[cfs.Kind]bool // kinds of failures that the log has
	// resting holds the time of each server's last failure to rewrite a window.
	resting map[cfs.NodeID]time.Time

	// index is that of the cluster's log at which the last pass began, and since when it is known.
	index uint64
	since time.Time
	// still is the index at which a pass of looked has found nothing, though no file was young any more.
	still  uint64
	looked time.Time
}

// pass goes through the namespace once, unless nothing has changed since that was in vain, and returns how many windows it has
// rewritten. It ends early when the cluster does not answer or has no space.
func (r *restriper) pass(ctx context.Context) (rewritten int, err error) {
	limit := max(restripePage, restripePagePerNode*len(r.helpers()))
	q := &cfs.Query{Kind: cfs.QueryWindows, Limit: uint32(limit), Index: r.still}
	began, found := time.Now(), 0
	if began.Sub(r.looked) > restripeAnyway {
		q.Index = 0
	}
	anew := q.Index == 0
	for first := true; ; first = false {
		if r.c.sessions.MetadataFull.Load() { // No swap could be committed, so new stripes would be garbage.
			return rewritten, nil
		}
		start := time.Now()
		q.BeforeNS = start.Add(-r.cfg.MinAge).UnixNano()
		a, err := r.c.ask(ctx, q)
		if err != nil {
			return rewritten, err
		}
		if first && a.Next.End != r.index {
			r.index, r.since = a.Next.End, began
		}
		found += len(a.Windows)
		n, err := r.work(ctx, a.Windows)
		rewritten += n
		if err == nil && !a.More && !(first && a.Next.End == q.Index) {
			var rows int
			rows, n, err = r.relocate(ctx)
			found, rewritten = found+rows, rewritten+n
		}
		if err != nil || !a.More {
			if err == nil && found == 0 && began.Sub(r.since) > r.cfg.MinAge && (anew || r.still != r.index) {
				r.still, r.looked = r.index, began
			}
			return rewritten, err
		}
		if a.Next.Ino < q.Ino || a.Next.Ino == q.Ino && a.Next.Off <= q.Off {
			return rewritten, cfs.Errorf("restripe", cfs.BadRequest, "the listing makes no progress at inode %d, offset %d", uint64(q.Ino), q.Off)
		}
		q.Ino, q.Off, q.Index = a.Next.Ino, a.Next.Off, 0
		if n == 0 {
			ctxtime.Sleep(ctx, min((restripeShare-1)*time.Since(start), r.cfg.Idle))
		}
		if ctx.Err() != nil {
			return rewritten, ctxsync.Error(ctx, "restripe")
		}
	}
}

// window rewrites a window, and reports whether that changed it.
func (r *restriper) window(ctx context.Context, w cfs.Window) (rewritten bool, err error) {
	bytes, err := r.c.restripeWindow(ctx, w, &r.pace)
	if bytes > 0 {
		r.c.stats.restripedWindows.Add(1)
		r.c.stats.restripedBytes.Add(bytes)
	}
	return bytes > 0, err
}

// isRestripeConflict reports whether the file or a group has changed, or the session has ended.
func isRestripeConflict(err error) bool {
	switch cfs.KindOf(err) {
	case cfs.Conflict, cfs.BelowFloor, cfs.StaleEpoch, cfs.NoSession, cfs.Stale:
		return true
	}
	return false
}

// counted counts a failure to rewrite a part of a file, which is left for a later pass. It returns
// only cfs.NoSpace, which ends the pass.
func (r *restriper) counted(ctx context.Context, i cfs.Ino, err error) error {
	switch {
	case err == nil:
	case isRestripeConflict(err):
		r.c.stats.restripeConflicts.Add(1)
		r.log.Debug("restriping skipped a range", "ino", uint64(i), "err", err)
	case cfs.KindOf(err) == cfs.NoSpace:
		return err
	case ctx.Err() == nil:
		r.failed(err)
	}
	return nil
}

// failed counts a failure; the log has the first of each kind.
func (r *restriper) failed(err error) {
	r.c.stats.restripeFailures.Add(1)
	kind := cfs.KindOf(err)
	r.mu.Lock()
	first := !r.told[kind]
	r.told[kind] = true
	r.mu.Unlock()
	if first {
		r.log.Warn("restriping failed; further errors of this kind are only counted", "kind", kind.Error(), "err", err)
		return
	}
	r.log.Debug("restriping failed", "err", err)
}

// pace limits the restriper's bytes per second. The zero value is unlimited.
type pace struct {
	limiter *rate.Limiter
	urgent  func() bool // lifts the limit while it returns true; may be nil
}

// paceBurst is the number of bytes that may be moved at once after an idle period.
const paceBurst = 64 << 10

func newPace(bytesPerSecond int64, urgent func() bool) pace {
	if bytesPerSecond <= 0 {
		return pace{}
	}
	return pace{rate.NewLimiter(rate.Limit(bytesPerSecond), paceBurst), urgent}
}

// take waits until n more bytes may be moved.
func (p *pace) take(ctx context.Context, n int) error {
	if p.limiter != nil && (p.urgent == nil || !p.urgent()) {
		// Only the first reservation is waited for: the rest of n delays the next caller.
		now := time.Now()
		delay := p.limiter.ReserveN(now, min(n, paceBurst)).DelayFrom(now)
		for n -= paceBurst; n > 0; n -= paceBurst {
			p.limiter.ReserveN(now, min(n, paceBurst))
		}
		ctxtime.Sleep(ctx, delay)
	}
	if ctx.Err() != nil {
		return ctxsync.Error(ctx, "restripe")
	}
	return nil
}
