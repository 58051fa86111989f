package metacache

import "github.com/claudefs/claudefs/cfs"

// SwapEntry applies a queued operation to a listing. It returns false unless the name is known to
// resolve to from, which is 0 for an absent name.
func (c *Cache) SwapEntry(dir cfs.Ino, name string, from cfs.Ino, to Entry) bool {
	s, sl := c.listAt(dir)
	s.mu.Lock()
	l := s.listings[dir]
	old, known := Entry{}, false
	if l != nil {
		old, known = l.find(c, name)
	}
	full := known && to.Ino != 0 && (len(l.names) >= MaxGrown || c.names.Load() >= 2*maxListedAll)
	if !known || old.Ino != from || full && (len(l.names) < MaxListed || !l.spillLocked(c)) {
		s.mu.Unlock()
		return false
	}
	sl.changed = c.seq.Add(1)
	switch _, had := l.names[name]; {
	case to.Ino != 0:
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
	s.names.Delete(nameKey{dir, name})
	return true
}

// InvalidateValues invalidates an inode's values, which a queued operation may change.
func (c *Cache) InvalidateValues(i cfs.Ino) {
	s, sl := c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.changed = c.seq.Add(1)
}

// ApplyCommitted caches the result of a queued operation.
func (c *Cache) ApplyCommitted(op *cfs.Op, r *cfs.Result, g Grant, leaseGen uint64) {
	seq := c.seq.Add(1)
	for _, a := range [...]*cfs.Attr{&r.Attr, &r.Dir, &r.NewDir} {
		if a.Ino == 0 {
			continue
		}
		c.updateAttr(a, g, leaseGen)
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
		if sl.covers(g, leaseGen) {
			s.names.Put(nameKey{dir, name}, cachedName{i, gen, g}, maxCached)
		} else {
			s.names.Delete(nameKey{dir, name})
		}
	}
	switch op.Kind {
	case cfs.OpCreate, cfs.OpLink:
		if op.Name != "" {
			name(op.Dir, op.Name, r.Attr.Ino, r.Dir.Gen)
		}
	case cfs.OpUnlink, cfs.OpRmdir:
		name(op.Dir, op.Name, 0, r.Dir.Gen)
	case cfs.OpRename: // an earlier result may have cached them again
		c.EvictName(op.Dir, op.Name)
		c.EvictName(op.NewDir, op.NewName)
	}
}
