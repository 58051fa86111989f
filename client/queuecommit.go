package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/optrace"
)

// commit sends a batch as one command. Only closing the client cancels it, because the application
// has seen the operations succeed.
func (wb *writeBehind) commit(batch []*queuedOp) {
	s := batch[0].sess
	ops := make([]cfs.Op, 0, len(batch))
	for _, p := range batch {
		ops = append(append(ops, p.op), p.more...)
	}
	g := wb.local.grant(s)
	wb.stats.behindCommands.Add(1)
	ctx, end := wb.conn.BeginTrace(optrace.Names, 0)
	reply, err := wb.sessions.Submit(ctx, s, batch[0].cred, ops)
	end(err)
	if err == nil && reply.Kind == cfs.NoSession {
		if err := wb.sessions.Replace(wb.ctx, s); err != nil {
			wb.log.Warn("failed to open a new session after the previous one expired", "err", err)
		}
	}
	switch {
	case err == nil && reply.Kind == cfs.KindOK:
		wb.committed(batch, reply, g)
	case err == nil && reply.Kind == cfs.TooBig && len(batch) > 1:
		wb.queue.retry(len(batch) / 2)
		return
	// commit the earlier operations first
	case err == nil && reply.Kind != cfs.NoSession && indexOfOp(batch, int(reply.Failed)) > 0:
		wb.queue.retry(indexOfOp(batch, int(reply.Failed)))
		return
	case err == nil && reply.Kind != cfs.NoSession:
		batch = batch[:1]
		wb.failed(batch[0], cfs.E(session.OpName(ops, int(reply.Failed)), reply.Kind, nil))
	default:
		if err == nil {
			err = cfs.E("commit directory changes", cfs.NoSession, nil)
		}
		for _, p := range batch {
			wb.failed(p, err)
		}
	}
	wb.queue.pop(len(batch))
}

// committed applies the results of a batch to the cache and the inodes.
func (wb *writeBehind) committed(batch []*queuedOp, reply *cfs.Reply, g metacache.Grant) {
	leaseGen := g.LeaseGen
	g = g.If(reply.Leased)
	type change struct {
		attr   cfs.Attr // after the last
		queued int
		links  int
	}
	all := map[*inode]*change{}
	var order []*inode // so that locking and eviction do not depend on addresses
	results := reply.Results
	for _, p := range batch {
		p.res, results = results[:1+len(p.more)], results[1+len(p.more):]
		wb.cache.ApplyCommitted(&p.op, &p.res[0], g, leaseGen)
		for i := range p.more { // in order: all are of one generation
			wb.cache.ApplyCommitted(&p.more[i], &p.res[1+i], g, leaseGen)
		}
		r := &p.res[len(p.more)]
		for _, on := range p.effects {
			if on.n == nil {
				continue
			}
			k := all[on.n]
			if k == nil {
				k = &change{}
				all[on.n] = k
				order = append(order, on.n)
			}
			k.queued++
			k.links += on.links
			for _, a := range [...]*cfs.Attr{&r.Attr, &r.Dir, &r.NewDir} {
				if a.Ino == on.ino {
					k.attr = *a
				}
			}
		}
	}
	for _, n := range order {
		k := all[n]
		n.mu.Lock()
		n.dequeuedLocked(k.queued, k.links)
		if k.attr.Gen > n.attr.Gen {
			// A rename that is still queued has already raised the ctime.
			k.attr.CtimeNS = max(k.attr.CtimeNS, n.attr.CtimeNS)
			n.attr = k.attr // its extents are as they were
		}
		n.mu.Unlock()
		wb.inodes.settle(n)
	}
	for _, p := range batch {
		for _, on := range p.effects {
			if on.renameOnly {
				wb.cache.EvictAttr(on.ino)
				wb.noteRenamed(on.ino, p.op.AtNS)
			}
		}
		if p.done != nil {
			p.done <- commitResult{res: p.res}
		}
	}
}

// failed rolls back an operation that will never be committed, and records the loss.
func (wb *writeBehind) failed(p *queuedOp, err error) {
	if p.done != nil { // the committer handles the error
		n := p.effects[0].n
		n.mu.Lock()
		n.dequeuedLocked(1, 0)
		n.mu.Unlock()
		p.done <- commitResult{err: err}
		return
	}
	if wb.ctx.Err() == nil {
		wb.log.Error("a directory change was lost", "dir", uint64(p.op.Dir), "name", p.op.Name, "op", p.op.Kind.String(), "err", err)
	}
	if p.op.Kind == cfs.OpCreate {
		wb.salvage.noteName(p.op.Ino, cfs.Link{Dir: p.op.Dir, Name: p.op.Name})
	}
	for _, on := range p.effects {
		wb.lostNames.add(on.ino, err)
		if on.n == nil {
			continue
		}
		if on.isDir {
			wb.cache.EvictListing(on.ino)
		}
		on.n.queuedOpFailed(on, p, err)
		wb.inodes.settle(on.n)
	}
}

// indexOfOp maps the index of an operation in a command to its index in the batch.
func indexOfOp(batch []*queuedOp, op int) int {
	for i, p := range batch {
		if op -= 1 + len(p.more); op < 0 {
			return i
		}
	}
	return 0
}

// dequeuedLocked removes the effects of completed operations.
func (n *inode) dequeuedLocked(queued, links int) {
	n.queued.ops -= queued
	if n.queued.links -= links; n.queued.ops == 0 {
		n.queued.links, n.queued.attrs = 0, attrDelta{}
	}
}

// queuedOpFailed rolls back one effect of p.
func (n *inode) queuedOpFailed(on effect, p *queuedOp, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dequeuedLocked(1, on.links)
	if losesLease(err) && n.lease != leaseNone && n.leaseSession == p.sess {
		n.dropLeaseLocked()
	}
	if on.isDir || p.op.Kind != cfs.OpCreate {
		n.failLocked(err)
		n.movedLocked()
		return
	}
	if n.lease != leaseNone {
		n.dropLeaseLocked()
	}
	n.dropPendingLocked()
	n.leaveLocked(anyChunk, err)
	n.gone = true
}

// commitResult is the outcome of a piggybacked commit.
type commitResult struct {
	res []cfs.Result
	err error
}

// piggyback queues the commit of a file that has queued operations, so that one command creates and
// writes it. ok is false if it has none. A commit that no caller waits for is queued only at a site
// that replicates, where each command also costs one at the other site.
func (wb *writeBehind) piggyback(ctx context.Context, n *inode, w *work) (res []cfs.Result, ok bool, err error) {
	if w.returnsLease || wb.queue.length.Load() == 0 || w.lazy && !wb.maps.Current().Settings.Replicated {
		return nil, false, nil
	}
	done := make(chan commitResult, 1)
	p := &queuedOp{sess: w.sess, op: w.ops[0], more: w.ops[1:], done: done, effects: []effect{{ino: n.ino, n: n}}}
	n.mu.Lock()
	ok = n.lease == leaseHeld && n.leaseSession == w.sess && wb.queue.inheritCred(p) && wb.push(p, func() bool { n.queued.ops++; return true })
	awaited := !w.lazy || n.waiting > 0
	if !awaited {
		n.queued.piggybacked = p.num
	}
	n.mu.Unlock()
	if !ok {
		return nil, false, nil
	}
	wb.stats.commits.Add(1)
	defer optrace.From(ctx).Since(optrace.Names, time.Now())
	if awaited {
		wb.queue.expedite(p.num)
	}
	r := <-done // closing the client cancels the command
	return r.res, true, r.err
}
