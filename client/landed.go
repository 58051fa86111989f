package client

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// landed takes note of operations that the cluster has carried out.
func (c *Client) landed(batch []*pending, reply *cfs.Reply, g metacache.Grant) {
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
		c.cache.ApplyCommitted(&p.op, &p.res[0], g, leaseGen)
		for i := range p.more { // in order: all are of one generation
			c.cache.ApplyCommitted(&p.more[i], &p.res[1+i], g, leaseGen)
		}
		r := &p.res[len(p.more)]
		for _, on := range p.on {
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
		n.namedLocked(k.queued, k.links)
		if k.attr.Gen > n.attr.Gen {
			// A rename that is still queued has already raised the ctime.
			k.attr.CtimeNS = max(k.attr.CtimeNS, n.attr.CtimeNS)
			n.attr = k.attr // its extents are as they were
		}
		n.mu.Unlock()
		c.inodes.settle(n)
	}
	for _, p := range batch {
		for _, on := range p.on {
			if on.moves {
				c.cache.EvictAttr(on.ino)
				c.movedAt(on.ino, p.op.AtNS)
			}
		}
		if p.done != nil {
			p.done <- carried{res: p.res}
		}
	}
}

// namedLocked takes note of pending operations that have ended.
func (n *inode) namedLocked(queued, links int) {
	n.naming.queued -= queued
	if n.naming.links -= links; n.naming.queued == 0 {
		n.naming.links, n.naming.set = 0, folded{}
	}
}

// failed takes note of an operation that the cluster has not carried out, and never will: its directory is asked for
// anew, and what it was to make is gone.
func (c *Client) failed(p *pending, err error) {
	if p.done != nil { // who waits for it knows what to do
		n := p.on[0].n
		n.mu.Lock()
		n.namedLocked(1, 0)
		n.mu.Unlock()
		p.done <- carried{err: err}
		return
	}
	if c.ctx.Err() == nil {
		c.log.Error("a directory change was lost", "dir", uint64(p.op.Dir), "name", p.op.Name, "op", p.op.Kind.String(), "err", err)
	}
	if p.op.Kind == cfs.OpCreate {
		c.salvage.noteName(p.op.Ino, cfs.Link{Dir: p.op.Dir, Name: p.op.Name})
	}
	for _, on := range p.on {
		c.lostNames.add(on.ino, err)
		if on.n == nil {
			continue
		}
		if on.isDir {
			c.cache.EvictListing(on.ino)
		}
		on.n.notNamed(on, p, err)
		c.inodes.settle(on.n)
	}
}

// notNamed is failed of one inode.
func (n *inode) notNamed(on pendingOn, p *pending, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.namedLocked(1, on.links)
	if gives(err) && n.own != ownNone && n.ownSess == p.sess {
		n.disownLocked()
	}
	if on.isDir || p.op.Kind != cfs.OpCreate {
		n.failLocked(err)
		n.movedLocked()
		return
	}
	if n.own != ownNone {
		n.disownLocked()
	}
	if n.pend = (folded{}); n.sent.mask == 0 {
		n.foldsDone = n.folds
	}
	n.leaveLocked(func(*chunk) bool { return true }, err)
	n.gone = true
}
