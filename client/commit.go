package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/internal/optrace"
)

// directWait bounds how long a flush blocks its thread for a reply. It cannot be interrupted
// meanwhile.
const directWait = 5 * time.Millisecond

// commit is a commit of an inode, which has at most one at a time. Under the exclusive lease it
// goes through the queue. Otherwise it may wait for another client's lease, and is sent alone.
type commit struct {
	commitqueue.Entry
	n            *inode
	chunks       []*chunk
	hasAttrs     bool // it includes dirtyData.sent
	empties      bool // it starts with the truncation of dirtyData.emptied
	leased       bool
	returnsLease bool
	baseGen      uint64            // of the attributes that it was built from
	change       *metacache.Change // set if it is in the queue

	expiring *expiringCommit // nil unless it can be withdrawn
	split    bool            // it is sent in parts
}

// newCommand returns a command that sends the commit outside the queue.
func (w *commit) newCommand() *command { return &command{Command: session.Command{Guard: w}} }

// Check implements session.Guard.
func (w *commit) Check() error {
	if w.n.c.fences.count.Load() == 0 {
		return nil
	}
	return w.n.c.queue.Fenced(&w.Entry)
}

// advanceLocked starts the inode's next commit, if there is one.
func (n *inode) advanceLocked() {
	if w := n.nextCommitLocked(); w != nil {
		n.sendLocked(w)
	}
}

// nextCommitLocked builds the next commit, or returns nil. Deferred attribute changes go with the
// last chunk that precedes them, and the return of the exclusive lease goes with the last of all.
func (n *inode) nextCommitLocked() *commit {
	d, lease := &n.dirty, n.state.Lease().Session
	if n.commit != nil || d.isEmpty() && n.state.State() != coherence.Returning {
		return nil
	}
	w := &commit{n: n, chunks: d.takeChunks(n.c.maps.Current().StripeBytes()), baseGen: n.attr.Gen}
	w.Session, w.Inodes, w.Value = n.c.sessions.Current(), []cfs.Ino{n.ino}, w
	size := n.attr.Size
	if w.empties = d.emptied && (len(w.chunks) > 0 || d.pendingDue && d.startsAfter(0, d.pendingSeq)); w.empties {
		size, w.Ops = 0, []cfs.Op{{Kind: cfs.OpSetAttr, Ino: n.ino, Mask: cfs.SetSize, AtNS: d.pending.attr.CtimeNS}}
	}
	if len(w.chunks) > 0 {
		w.Session, w.Ops = w.chunks[0].sess, append(w.Ops, n.writeOpLocked(w.chunks))
		for _, k := range w.chunks {
			size = max(size, k.end())
		}
	}
	w.leased = lease == w.Session.ID
	if (w.leased || lease == 0) && d.pending.mask != 0 && (d.pendingDue || len(w.chunks) > 0) && d.startsAfter(len(w.chunks), d.pendingSeq) {
		d.pending.attr.CtimeNS = n.overlayLocked().CtimeNS // Commit the ctime that stat shows.
		w.Ops, w.hasAttrs = append(w.Ops, d.pending.ops(n.ino, size, d.mtimeNS)...), true
		d.sent, d.pending, d.pendingDue, d.changesSent = d.pending, attrDelta{}, false, d.changes
	}
	for i := range w.Ops {
		w.Ops[i].Lease = w.leased
	}
	// An open file is registered first, with a query that may wait for the closed data.
	waitsForItself := len(w.Ops) > 0 && len(n.closes) > 0 && n.isOpen()
	if w.leased && n.state.State() == coherence.Returning && d.pending.mask == 0 && d.startsAfter(len(w.chunks), n.returning.after) && !waitsForItself {
		w.Ops, w.returnsLease = append(w.Ops, cfs.Op{Kind: cfs.OpSurrender, Ino: n.ino}), true
	}
	if len(w.Ops) == 0 {
		return nil
	}
	n.commit = w
	return w
}

func (n *inode) writeOpLocked(chunks []*chunk) cfs.Op {
	op := cfs.Op{Kind: cfs.OpWrite, Ino: n.ino}
	if chunks[0].atEnd {
		ops.MarkAppend(&op)
	}
	op.Attr.MtimeNS = n.dirty.wroteNS // The last write may have gone into an earlier chunk.
	if n.isSharedLocked() {
		op.Mask = cfs.SetCtime // Another client may have raised it beyond wroteNS.
	}
	if chunks[0].ranged {
		op.Flags = cfs.WriteRanged
	}
	if !slices.ContainsFunc(chunks, func(k *chunk) bool { return !k.awaited }) {
		op.Flags |= cfs.WriteAwaited
	}
	for _, k := range chunks {
		op.Extents = append(op.Extents, k.extents...)
		for _, e := range k.epochs() {
			if !slices.Contains(op.Epochs, e) {
				op.Epochs = append(op.Epochs, e)
			}
		}
	}
	return op
}

// sendLocked sends a commit in the background.
func (n *inode) sendLocked(w *commit) {
	c := n.c
	if w.returnsLease && !n.state.Lease().Dir && n.isOpen() && !c.ending.Load() {
		c.wg.Go(func() {
			n.register(c.ctx) // before another client can unlink it
			n.mu.Lock()
			defer n.mu.Unlock()
			n.queueLocked(w)
		})
		return
	}
	n.queueLocked(w)
}

func (n *inode) queueLocked(w *commit) {
	c := n.c
	if w.leased {
		g := c.local.grant(w.Session) // before the command can be sent
		barriers, covered := n.barriersLocked(w)
		ok := c.queue.Commit(&w.Entry, barriers, covered)
		if !ok && w.returnsLease && len(w.Ops) > 1 { // The next commit returns the lease.
			w.Ops, w.returnsLease = w.Ops[:len(w.Ops)-1], false
			ok = c.queue.Commit(&w.Entry, barriers, covered)
		}
		if ok {
			if w.change = c.cache.Begin(g, w.Ops, nil); n.waiters > 0 {
				n.expediteLocked()
			}
			return
		}
	}
	w.expiring = w.expiringLocked()
	c.wg.Go(func() {
		ctx, end := c.conn.BeginTrace(optrace.Commit, n.ino)
		res, err := w.send(ctx, w.Ops)
		end(err)
		w.finish(res, err)
	})
}

// send executes the commit's operations, or a part of them, outside the queue.
func (w *commit) send(ctx context.Context, ops []cfs.Op) ([]cfs.Result, error) {
	c := w.n.c
	c.stats.commits.Add(1)
	if w.expiring != nil {
		return w.expiring.execute(ctx, ops)
	}
	res, _, err := c.execute(ctx, w.newCommand(), w.Session, cfs.Cred{}, ops)
	return res, err
}

// expediteLocked tells the queue that a caller waits for the inode's commit.
func (n *inode) expediteLocked() {
	if w := n.commit; w != nil && w.change != nil && !n.returning.batched {
		n.c.queue.Expedite(&w.Entry)
	}
}

// commitOnThreadLocked sends a commit on the thread of a flush, if the client has nothing else to
// send, which saves four hand-overs between threads. Anything that could take long is left to a
// goroutine, so that the flush can still be interrupted. It unlocks n.mu meanwhile.
func (n *inode) commitOnThreadLocked(ctx context.Context, w *commit) bool {
	c := n.c
	if !c.cfg.BlockThreads || w.returnsLease || c.queue.HasChanges() || !c.sessions.Idle() || c.queue.GroupsSyncs() || w.expiringLocked() != nil {
		return false
	}
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	k := w.newCommand()
	if c.beginCommand(noWait, k, w.Session, cfs.Cred{}, w.Ops) != nil {
		return false
	}
	defer optrace.From(ctx).Since(optrace.Commit, time.Now())
	n.mu.Unlock()
	defer n.mu.Lock()
	c.stats.commits.Add(1)
	traced, end := c.conn.BeginTrace(optrace.Commit, n.ino)
	finish := func() {
		res, _, err := c.finishCommand(traced, k)
		end(err)
		w.finish(res, err)
	}
	if c.sessions.Start(traced, &k.Command, directWait) {
		finish()
	} else {
		c.wg.Go(finish)
	}
	return true
}

// dequeued handles the outcome of a commit in the queue.
func (w *commit) dequeued(res []cfs.Result, leased bool, err error) {
	w.n.mu.Lock() // queueLocked may still be running.
	w.change.End(res, leased)
	w.change = nil
	w.n.mu.Unlock()
	if err == nil {
		w.finish(res, nil)
	} else {
		w.n.c.wg.Go(func() { w.finish(nil, err) })
	}
}

// finish handles the outcome of a commit, and starts the next. After an error it may send requests.
func (w *commit) finish(res []cfs.Result, err error) {
	n := w.n
	if err != nil {
		res, err = w.examine(err)
	}
	n.mu.Lock()
	if err == nil {
		if n.dropExtentsLocked(); w.leased {
			n.committedLocked(res[len(res)-1].Attr)
		}
	}
	n.doneLocked(w, err)
	n.commit = nil
	n.movedLocked()
	n.advanceLocked()
	n.mu.Unlock()
	n.c.inodes.settle(n)
}

// examine finds out what a refusal means, and splits a commit that replaces too many extents for
// one command. Its requests bypass the queue, which may be waiting for this commit.
func (w *commit) examine(err error) ([]cfs.Result, error) {
	n, c := w.n, w.n.c
	if cfs.KindOf(err) == cfs.TooBig && len(w.chunks) > 0 && !w.empties {
		var res []cfs.Result
		if res, err = w.sendInParts(); err == nil {
			return res, nil
		}
		// The refusal of a part needs the same checks: the file may have been deleted meanwhile.
	}
	switch cfs.KindOf(err) {
	case cfs.Conflict: // Another client has appended.
		a, err := c.query(c.ctx, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: n.ino, Session: w.Session.ID})
		if err != nil {
			return nil, err
		}
		n.observe(a.Attr)
	case cfs.BelowFloor, cfs.Invalid:
		if w.refersToBorrowed() { // The source has lost its stripes, so the chunks must be put.
			return nil, cfs.E("commit a copy", cfs.StaleEpoch, err)
		}
	case cfs.NoLease:
		n.checkDeleted(c.ctx)
	}
	return nil, err
}

// sendInParts sends a commit whose OpWrite replaces too many extents for one command.
func (w *commit) sendInParts() ([]cfs.Result, error) {
	w.split = true
	send := func(ops ...cfs.Op) ([]cfs.Result, error) { return w.send(w.n.c.ctx, ops) }
	res, err := commitSplit(w.Ops[0], send)
	if err != nil || len(w.Ops) == 1 {
		return res, err
	}
	return send(w.Ops[1:]...)
}

// commitSplit sends an OpWrite, in parts if it replaces too many extents for one command.
func commitSplit(op cfs.Op, send func(...cfs.Op) ([]cfs.Result, error)) ([]cfs.Result, error) {
	res, err := send(op)
	if !errors.Is(err, cfs.TooBig) || len(op.Extents) == 1 && op.Extents[0].Len < 2 {
		return res, err
	}
	first, second := op, op
	if half := len(op.Extents) / 2; half > 0 {
		first.Extents, second.Extents = op.Extents[:half], op.Extents[half:]
	} else {
		x := op.Extents[0]
		mid := x.Off + x.Len/2
		first.Extents, second.Extents = []cfs.Extent{x.Slice(x.Off, mid)}, []cfs.Extent{x.Slice(mid, x.End())}
	}
	if _, err := commitSplit(first, send); err != nil {
		return nil, err
	}
	return commitSplit(second, send)
}

// doneLocked removes what a commit has completed or lost, and prepares the rest for a retry.
func (n *inode) doneLocked(w *commit, err error) {
	if err != nil && w.Check() != nil {
		// The fence has recorded the loss. Later writes are not part of it.
		n.chunksDoneLocked(w.chunks, nil)
		n.dirty.finishAttrs()
		return
	}
	if errors.Is(err, cfs.Superseded) {
		n.supersededLocked(w, err)
		return
	}
	d := &n.dirty
	n.chunksDoneLocked(w.chunks, err)
	d.emptied = d.emptied && (!w.empties || err != nil)
	switch k := cfs.KindOf(err); {
	case w.empties && err != nil && k != cfs.InlineFull && k != cfs.StaleEpoch && k != cfs.Conflict:
		d.finishAttrs() // The old content stays, and later data must not mix with it.
		d.dropPending()
		n.removeChunksLocked(anyChunk, err)
	case !w.hasAttrs:
	case err != nil && len(w.chunks) > 0 && n.state.Lease().Session == w.Session.ID && !losesLease(err):
		d.requeueAttrs()
		n.sealLocked(func(*chunk) bool { return false }, true)
	default:
		if d.finishAttrs(); err != nil && len(w.chunks) == 0 {
			n.loseLocked(err)
		}
	}
	if losesLease(err) && w.leased && d.pending.mask != 0 { // It can never be committed.
		d.dropPending()
		n.loseLocked(err)
	}
	if w.returnsLease && err == nil {
		n.advanceContentLocked()
	}
	if losesLease(err) || w.returnsLease && (err == nil || len(w.Ops) == 1) {
		n.releaseLeaseLocked(w.Session.ID)
	}
}

// losesLease reports whether err means that the exclusive lease is lost.
func losesLease(err error) bool {
	return errors.Is(err, cfs.NoLease) || errors.Is(err, cfs.NoSession)
}

// chunksDoneLocked finishes the chunks of a commit. Those that met another client's append, a stale
// epoch or the inline limit are retried, and so are those that were withdrawn with an abandoned
// write. Any other failure becomes a write-back error.
func (n *inode) chunksDoneLocked(chunks []*chunk, err error) {
	var live []*chunk
	for _, k := range chunks {
		if k.state == chunkDropped { // It is deleted, or its loss has been recorded.
			n.c.free(k)
			continue
		}
		k.state = chunkPut
		live = append(live, k)
	}
	switch kind := cfs.KindOf(err); {
	case kind == cfs.InlineFull:
		n.c.sessions.InlineFull.Store(true)
		n.putAgainLocked(live)
	case kind == cfs.Expired:
		// Others may have overwritten the committed parts, and so freed their stripes.
		if kept := n.dropExpiredLocked(live); n.commit.split {
			n.putAgainLocked(kept)
		}
	case kind == cfs.Conflict:
		for _, k := range live {
			k.move(n.attr.Size)
		}
	case kind == cfs.StaleEpoch:
		n.c.stats.stripes.PutRetries.Add(uint64(len(live)))
		n.putAgainLocked(live)
	case len(live) > 0:
		last := live[len(live)-1].seq
		n.removeChunksLocked(func(k *chunk) bool { return k.seq <= last }, err)
	}
}

// putAgainLocked puts the chunks of a batch again.
func (n *inode) putAgainLocked(batch []*chunk) {
	for _, k := range batch {
		k.settle()
		k.state = chunkSealed
	}
	for _, ks := range together(batch) {
		n.c.wg.Go(func() {
			// The map that made the epoch pass may be newer than ours.
			if err := n.c.maps.Refresh(n.c.ctx); err != nil {
				n.c.log.Debug("cluster map refresh failed", "err", err)
			}
			n.put(ks)
		})
	}
}

// overtaken reports whether a commit is in flight that was built from a state older than gen. The
// caller cannot tell whether gen includes that commit.
func (n *inode) overtaken(gen uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.overtakenLocked(gen)
}

func (n *inode) overtakenLocked(gen uint64) bool { return n.commit != nil && gen > n.commit.baseGen }

// awaitOvertaken waits until overtaken is false, and no dirty data can have been superseded.
func (n *inode) awaitOvertaken(ctx context.Context, gen uint64) error {
	if err := n.flushIfAbsent(ctx); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.waitLocked(ctx, func() bool { return !n.overtakenLocked(gen) })
}
