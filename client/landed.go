package client

import "github.com/claudefs/claudefs/cfs"

// landed takes note of operations that the cluster has carried out.
func (c *Client) landed(batch []*pending, reply *cfs.Reply, g grant) {
	era := g.era
	g = g.leased(reply.Leased)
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
		c.cache.landed(&p.op, &p.res[0], g, era)
		for i := range p.more { // in order: all are of one generation
			c.cache.landed(&p.more[i], &p.res[1+i], g, era)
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
				c.cache.forgetAttr(on.ino)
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
			c.cache.dropListing(on.ino)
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

// landed keeps what an operation that was pending has left, under g.
func (c *cache) landed(op *cfs.Op, r *cfs.Result, g grant, era uint64) {
	seq := c.seq.Add(1)
	for _, a := range [...]*cfs.Attr{&r.Attr, &r.Dir, &r.NewDir} {
		if a.Ino == 0 {
			continue
		}
		c.changedAttr(a, g, era)
		s, sl := c.attrAt(a.Ino)
		s.mu.Lock()
		sl.changed = max(sl.changed, seq)
		s.mu.Unlock()
	}
	name := func(dir cfs.Ino, name string, i cfs.Ino, gen uint64) {
		s, sl := c.nameAt(dir, name)
		s.mu.Lock()
		defer s.mu.Unlock()
		sl.changed = max(sl.changed, seq)
		if sl.covers(g, era) {
			s.names.put(nameKey{dir, name}, cachedName{i, gen, g}, maxCached)
		} else {
			s.names.drop(nameKey{dir, name})
		}
	}
	switch op.Kind {
	case cfs.OpCreate:
		name(op.Dir, op.Name, r.Attr.Ino, r.Dir.Gen)
	case cfs.OpUnlink, cfs.OpRmdir:
		name(op.Dir, op.Name, 0, r.Dir.Gen)
	case cfs.OpRename: // what landed before it may have put them back
		c.forgetName(op.Dir, op.Name)
		c.forgetName(op.NewDir, op.NewName)
	}
}

// outdate ends what is known of an inode's values: a change that is pending may change them too.
func (c *cache) outdate(i cfs.Ino) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.changed = c.seq.Add(1)
}

// setBehind changes a name in the listing of a directory, from one inode (0: none) to another; false where it is not
// what is there, or not all names are known.
func (c *cache) setBehind(dir cfs.Ino, name string, from cfs.Ino, to listed) bool {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	l := s.listings[dir]
	old, had := listed{}, false
	if l != nil {
		old, had = l.names[name]
	}
	if l == nil || l.partial && !had || old.ino != from || to.ino != 0 && (len(l.names) >= maxMade || c.names.Load() >= 2*maxListedAll) {
		s.mu.Unlock()
		return false
	}
	sl.changed = c.seq.Add(1)
	switch {
	case to.ino != 0:
		l.names[name] = to
		if !had {
			c.names.Add(1)
		}
	case had:
		delete(l.names, name)
		c.names.Add(-1)
	}
	s.mu.Unlock()
	s, sl = c.nameAt(dir, name)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.changed = c.seq.Add(1)
	s.names.drop(nameKey{dir, name})
	return true
}

// newListing keeps that a directory which has just been made is empty.
func (c *cache) newListing(dir, parent cfs.Ino) {
	g := grant{asked: c.seq.Load()}
	c.keepListing(dir, parent, map[string]listed{}, g)
}
