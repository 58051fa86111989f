package metacache

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/internal/planted"
)

// Change marks the keys that a command affects, from before it is sent until its outcome is known.
type Change struct {
	c          *Cache
	Grant      Grant
	ops        []cfs.Op
	Inos       []cfs.Ino
	names      []changedName
	lists      []*listing // of dirs
	Dirs       []cfs.Ino
	unresolved bool
	// Expired is set if the leases that the command began under have ended, so the leader may have
	// changed names without a recall.
	Expired bool
}

// changedName is an affected name. If known is set, ino is the inode that it resolved to.
type changedName struct {
	nameKey
	ino   cfs.Ino
	known bool
	// byEntry is set if the lease of the entry itself said so, and not that of the listing.
	byEntry   bool
	sole      bool   // no other command changes it at the same time
	changedAt uint64 // slot.changed at the beginning
}

// Begin starts a change. resolve looks up a name under the caller's leases.
func (c *Cache) Begin(g Grant, ops []cfs.Op, resolve func(dir cfs.Ino, name string) (cfs.Ino, bool)) *Change {
	ch := &Change{c: c, Grant: g, ops: ops}
	for i := range ops {
		op := &ops[i]
		switch op.Kind {
		case cfs.OpCreate:
			ch.addName(op.Dir, op.Name, nil)
		case cfs.OpLink:
			ch.addName(op.Dir, op.Name, nil)
			ch.addInode(op.Ino)
		case cfs.OpUnlink, cfs.OpRmdir:
			ch.addName(op.Dir, op.Name, resolve)
			ch.addInode(op.Ino)
		case cfs.OpRename:
			ch.addName(op.Dir, op.Name, resolve)
			ch.addName(op.NewDir, op.NewName, resolve)
			ch.addInode(op.Ino)
		case cfs.OpSetXattr, cfs.OpRemoveXattr:
			ch.addInode(op.Ino)
			c.evictACLs(op)
		default:
			ch.addInode(op.Ino)
		}
	}
	if ch.unresolved {
		c.unresolved.Add(1)
	}
	return ch
}

func (ch *Change) addInode(i cfs.Ino) {
	if i == 0 {
		return
	}
	for _, have := range ch.Inos {
		if have == i {
			return
		}
	}
	ch.Inos = append(ch.Inos, i)
	s, sl := ch.c.attrAt(i)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.changing++
	sl.begun++
}

// addName marks a name and its directory, and its inode unless resolve is nil.
func (ch *Change) addName(dir cfs.Ino, name string, resolve func(cfs.Ino, string) (cfs.Ino, bool)) {
	n := changedName{nameKey: nameKey{dir, name}}
	if resolve != nil {
		if n.ino, n.known = resolve(dir, name); n.known {
			_, n.byEntry, _ = ch.c.Name(dir, name, ch.Grant.LeaseGen)
			ch.addInode(n.ino)
		} else {
			ch.unresolved = true
		}
	}
	ch.addInode(dir)
	s, sl := ch.c.nameAt(dir, name)
	s.mu.Lock()
	n.sole = sl.changing == 0
	n.changedAt = sl.changed
	sl.changing++
	s.mu.Unlock()
	ch.names = append(ch.names, n)
	for _, d := range ch.Dirs {
		if d == dir {
			return
		}
	}
	s, sl = ch.c.listAt(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.changing++
	l := s.listings[dir]
	if l != nil {
		l.changing++
	}
	ch.Dirs, ch.lists = append(ch.Dirs, dir), append(ch.lists, l)
}

// End caches the results, which are nil if the command was refused. leased says whether the reply
// granted leases. If dropAll is true, an unknown inode has changed and the caller must start a new
// lease generation.
func (ch *Change) End(results []cfs.Result, leased bool) (dropAll bool) {
	c := ch.c
	g := Grant{Clock: ch.Grant.Clock}
	if leased {
		g.LeaseGen = ch.Grant.LeaseGen
	}
	dropAll = ch.unresolved
	alone := ch.allCertain()
	for i := range results {
		op, r := &ch.ops[i], &results[i]
		for _, a := range [...]*cfs.Attr{&r.Attr, &r.Dir, &r.NewDir} {
			if a.Ino != 0 {
				c.updateAttr(a, g, ch.Grant.LeaseGen)
			}
		}
		switch op.Kind {
		case cfs.OpCreate, cfs.OpLink:
			if op.Name != "" { // O_TMPFILE makes none
				ch.setName(op.Dir, op.Name, r.Attr.Ino, r.Attr.Mode, r.Dir.Gen, g)
			}
		case cfs.OpUnlink, cfs.OpRmdir:
			ch.setName(op.Dir, op.Name, 0, 0, r.Dir.Gen, g)
			dropAll = false
		case cfs.OpRename:
			dropAll = !ch.stillKnown(&ch.names[0]) || op.Flags == cfs.RenameExchange && !ch.stillKnown(&ch.names[1])
			ch.applyRename(op, r, g, alone)
		}
	}
	ch.unmark(len(results) > 0)
	if ch.unresolved {
		c.unresolved.Add(-1)
	}
	return dropAll && len(results) > 0
}

// Empty reports whether the command affects nothing that is cached.
func (ch *Change) Empty() bool { return len(ch.Inos) == 0 && len(ch.names) == 0 && !ch.unresolved }

// allCertain reports whether isCertain holds for all names of the command.
func (ch *Change) allCertain() bool {
	for i := range ch.names {
		if !ch.isCertain(&ch.names[i]) {
			return false
		}
	}
	return true
}

// isCertain reports whether n.ino is the inode that the name resolved to when the command took
// effect: it was cached, and no client has changed the name meanwhile.
func (ch *Change) isCertain(n *changedName) bool {
	if ch.Expired || !ch.stillKnown(n) {
		return false
	}
	s, sl := ch.c.nameAt(n.dir, n.name)
	s.mu.Lock()
	defer s.mu.Unlock()
	return n.sole && sl.changing == 1 && sl.changed == n.changedAt
}

// stillKnown reports whether the name was cached when the command began, under a lease that has
// not been recalled or returned since. Another client's change may be ordered before the command.
func (ch *Change) stillKnown(n *changedName) bool {
	if planted.Is(planted.RenameRace) {
		return n.known
	}
	c, since := ch.c, ch.Grant.Clock
	if !n.known || c.acquiredAt(n.dir).Load() > since {
		return false
	}
	s, sl := c.nameAt(n.dir, n.name)
	if !n.byEntry {
		s, sl = c.listAt(n.dir)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_, slot := c.at(HashIno(n.dir))
	return sl.recalled <= since && (n.byEntry || s.attrSlots[slot].returned <= since)
}

// unmark releases the slots.
func (ch *Change) unmark(changed bool) {
	c := ch.c
	seq := c.seq.Add(1)
	end := func(sl *slot) {
		invariants.Check(sl.changing > 0, "a change has ended twice")
		sl.changing--
		if changed {
			sl.changed = max(sl.changed, seq)
		}
	}
	for _, n := range ch.names {
		s, sl := c.nameAt(n.dir, n.name)
		s.mu.Lock()
		end(sl)
		s.mu.Unlock()
	}
	for _, i := range ch.Inos {
		s, sl := c.attrAt(i)
		s.mu.Lock()
		end(sl)
		s.mu.Unlock()
	}
	for i, dir := range ch.Dirs {
		s, sl := c.listAt(dir)
		s.mu.Lock()
		end(sl)
		if l := ch.lists[i]; l != nil {
			if l.changing--; l.changing == 0 && s.listings[dir] == l {
				l.pruneLocked(c)
			}
		}
		s.mu.Unlock()
	}
}

// Abandon records that the command was canceled, and may still take effect.
func (ch *Change) Abandon() { ch.countAbandoned(1) }

func (ch *Change) countAbandoned(by int) {
	for _, i := range ch.Inos {
		s, sl := ch.c.attrAt(i)
		s.mu.Lock()
		sl.abandoned += by
		s.mu.Unlock()
	}
	ch.c.abandoned.Add(int64(by))
}

// Fenced ends an abandoned change that can no longer take effect, and evicts its keys. The result
// is that of End.
func (ch *Change) Fenced() (dropAll bool) {
	c := ch.c
	ch.countAbandoned(-1)
	for _, i := range ch.Inos {
		c.EvictAttr(i)
	}
	for _, n := range ch.names {
		c.EvictName(n.dir, n.name)
	}
	for _, d := range ch.Dirs {
		c.EvictListing(d)
	}
	ch.unmark(true)
	if ch.unresolved {
		c.unresolved.Add(-1)
	}
	return ch.unresolved
}

// updateAttr caches the attributes in a reply. An earlier lease survives this client's changes.
func (c *Cache) updateAttr(a *cfs.Attr, g Grant, leaseGen uint64) {
	s, sl := c.attrAt(a.Ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	old, had := s.attrs.Get(a.Ino, maxCached)
	if had && old.attr.Gen > a.Gen {
		return
	}
	if !sl.covers(g, leaseGen) {
		// Without a lease the entry only keeps the reply to an earlier command out of the cache.
		g = old.Grant.If(had && sl.covers(old.Grant, leaseGen))
	}
	s.attrs.Put(a.Ino, cachedAttr{*a, g}, maxCached)
}

// setName records what a name resolves to after the command.
func (ch *Change) setName(dir cfs.Ino, name string, i cfs.Ino, mode uint32, gen uint64, g Grant) {
	c := ch.c
	s, sl := c.nameAt(dir, name)
	s.mu.Lock()
	k := nameKey{dir, name}
	old, had := s.names.Get(k, maxCached)
	switch {
	case had && old.dirGen > gen:
	case sl.covers(g, ch.Grant.LeaseGen):
		s.names.Put(k, cachedName{i, gen, g}, maxCached)
	case had && sl.covers(old.Grant, ch.Grant.LeaseGen):
		s.names.Put(k, cachedName{i, gen, old.Grant}, maxCached)
	default:
		s.names.Delete(k)
	}
	s.mu.Unlock()
	for at, d := range ch.Dirs {
		l := ch.lists[at]
		if d != dir || l == nil {
			continue
		}
		s, _ := c.listAt(dir)
		s.mu.Lock()
		if s.listings[dir] == l {
			l.setLocked(c, name, Entry{i, mode & cfs.ModeType, gen})
			if len(l.names) > MaxGrown+maxTombstones || c.names.Load() > 2*maxListedAll {
				c.dropListingLocked(s, dir)
			}
		}
		s.mu.Unlock()
	}
}

// maxTombstones bounds the removed names that a listing remembers beyond MaxGrown.
const maxTombstones = 1024

// applyRename records a rename. The reply omits the moved inode, so both names are evicted unless
// it is certain.
func (ch *Change) applyRename(op *cfs.Op, r *cfs.Result, g Grant, certain bool) {
	c := ch.c
	from, to := ch.names[0], ch.names[1]
	toGen := r.Dir.Gen
	if r.NewDir.Ino != 0 {
		toGen = r.NewDir.Gen
	}
	c.EvictAttr(from.ino) // its change time is new
	if op.Dir != op.NewDir {
		ch.dropMovedListing(&from)
		if op.Flags == cfs.RenameExchange {
			ch.dropMovedListing(&to)
		} else {
			c.EvictListing(to.ino)
		}
	}
	if op.Flags == cfs.RenameExchange || r.Attr.Ino == 0 {
		c.EvictAttr(to.ino)
	}
	mode, ok := c.modeOf(ch, from.nameKey)
	if !certain || len(ch.ops) != 1 || op.Flags == cfs.RenameExchange || from.ino == 0 || from.ino == to.ino || !ok {
		for _, n := range [...]changedName{from, to} {
			c.EvictName(n.dir, n.name)
			c.EvictListing(n.dir)
		}
		return
	}
	ch.setName(from.dir, from.name, 0, 0, r.Dir.Gen, g)
	ch.setName(to.dir, to.name, from.ino, mode, toGen, g)
}

// dropMovedListing drops the listing of the inode that has left n's directory, because a listing
// records its parent. If that inode is uncertain, it drops the listings of all subdirectories:
// those under an exclusive lease would outlive the read leases.
func (ch *Change) dropMovedListing(n *changedName) {
	if ch.isCertain(n) {
		ch.c.EvictListing(n.ino)
		return
	}
	for i := range ch.c.shards {
		s := &ch.c.shards[i]
		s.mu.Lock()
		for dir, l := range s.listings {
			if l.parent == n.dir {
				ch.c.dropListingLocked(s, dir)
			}
		}
		s.mu.Unlock()
	}
}

// modeOf returns the file type of a name, if a listing needs it.
func (c *Cache) modeOf(ch *Change, k nameKey) (uint32, bool) {
	for i, d := range ch.Dirs {
		if l := ch.lists[i]; d == k.dir && l != nil {
			s, _ := c.listAt(d)
			s.mu.Lock()
			e, ok := l.names[k.name]
			s.mu.Unlock()
			return e.Mode, ok && e.Ino != 0
		}
	}
	for _, l := range ch.lists {
		if l != nil {
			return 0, false // the other directory's listing needs it
		}
	}
	return 0, true
}
