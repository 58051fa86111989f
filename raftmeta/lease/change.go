package lease

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// Change is one command of a session, from before it is proposed until it is applied.
type Change struct {
	Wait
	// Owner is set before Begin where the session owns all directories whose names it changes: who waits for
	// those names waits for its surrender, and nobody else can change them before.
	Owner bool
	// TimesOnly is set before Begin to a directory whose attributes stay, apart from its times.
	TimesOnly cfs.Ino

	session    cfs.SessionID
	look       bool // it looks behind its names
	before     int  // commands that go first
	keys       []*entry
	follows    []*Change    // of those, who acquire a directory
	later      []*Change    // who follow this one
	some       [6]*entry    // room for keys
	unrecalled []changedKey // keys whose holders a later step recalls
	// rewrites has the keys that were added without AttrsOnly, if invariants are checked.
	rewrites []*entry
}

// changedKey is an entry, and how a change affects it.
type changedKey struct {
	e   *entry
	key Key
}

// Ordered reports that every earlier command which decides what is behind the names has ended.
func (c *Change) Ordered() bool { return c.before == 0 }

// Leave reports that the change may be proposed.
func (c *Change) Leave() bool {
	ready := c.before == 0 && !c.Waiting()
	if invariants.Enabled && ready {
		c.checkRecalled()
	}
	return ready
}

// Begin begins a change of keys by a session. With look the command has to know what is
// behind its names: it waits until it is Ordered, looks, and adds what it has found.
func (t *Table) Begin(c *Change, id cfs.SessionID, look bool, keys []Key, now time.Duration) {
	c.session, c.look = id, look
	c.keys = c.some[:0]
	t.Add(c, keys, now)
}

// Add adds keys to a change. It returns true if the change is no longer Ordered, because another is
// acquiring one of the inodes. The caller must then wait for that, look again, and repeat the call.
func (t *Table) Add(c *Change, keys []Key, now time.Duration) (again bool) {
	defer t.audit()
	follows := len(c.follows)
	for _, k := range keys {
		if k.Kind != Open {
			t.add(c, k, now)
		}
	}
	if len(c.follows) > follows {
		// The change will have to recall the new owner, which registers its opens before it returns
		// the lease. A pending Open key would make that wait for this change, and so deadlock.
		return true
	}
	for _, k := range keys {
		if k.Kind == Open {
			t.add(c, k, now)
			t.addKeepers(c, k.Ino, now)
		}
	}
	return false
}

// Take has a change, which is Ordered and touches nothing that others own, acquire the exclusive lease of a directory:
// until it has ended nobody else changes it, or gets a lease in it, and others give theirs back. False where another session is changing it
// already, or this one does not have the lease of all its names.
func (t *Table) Take(c *Change, dir cfs.Ino, now time.Duration) bool {
	s, list := t.sessions[c.session], t.keys[Key{Kind: List, Ino: dir}]
	return s != nil && s.leases[list] != nil && c.take(t, dir, now)
}

func (c *Change) take(t *Table, dir cfs.Ino, now time.Duration) bool {
	s := t.sessions[c.session]
	if s == nil || !s.adopted || s.expired(now) {
		return false
	}
	attr := t.entry(Key{Kind: Attr, Ino: dir})
	alone := attr.pending == 0 || attr.changer == s.id || attr.pending == 1 && slices.Contains(c.keys, attr)
	if attr.taker != nil || !alone {
		return false
	}
	t.Add(c, []Key{attr.key, {Kind: List, Ino: dir}, {Kind: Names, Ino: dir}}, now)
	attr.taker = c
	return true
}

// follow has c wait until one that acquires a directory has ended.
func (c *Change) follow(taker *Change) {
	for _, f := range c.follows {
		if f == taker {
			return
		}
	}
	c.follows, taker.later = append(c.follows, taker), append(taker.later, c)
	c.before++
}

// unfollow ends what c follows, and lets those go that follow it.
func (c *Change) unfollow() {
	for _, taker := range c.follows {
		taker.later = remove(taker.later, c)
	}
	for _, l := range c.later {
		l.follows = remove(l.follows, c)
		if l.before--; l.before == 0 {
			l.wake()
		}
	}
	c.follows, c.later = nil, nil
}

func (t *Table) add(c *Change, k Key, now time.Duration) {
	e := t.entry(Key{Kind: k.Kind, Ino: k.Ino, Name: k.Name})
	if k.Kind == Attr && !k.AttrsOnly {
		t.noteRewrite(c, e)
	}
	if e.mark == c {
		if !e.markedAll && !k.AttrsOnly {
			e.markedAll = true
			t.startRecalls(c, e, k, now)
		}
		return
	}
	if e.taker != nil && e.taker.session != c.session {
		c.follow(e.taker)
	}
	if k.Kind == Name && !c.Owner {
		for _, earlier := range e.queue {
			if earlier == c {
				return
			}
			if c.look || earlier.look {
				c.before++
			}
		}
		e.queue = append(e.queue, c)
	}
	c.pend(e)
	e.markedAll = !k.AttrsOnly
	t.startRecalls(c, e, k, now)
}

// startRecalls recalls the holders of a key that c changes, in this step or a later one. The key is
// already pending, so it is not granted in between.
func (t *Table) startRecalls(c *Change, e *entry, k Key, now time.Duration) {
	others := len(e.holders)
	if k.Kind == Open {
		others += len(t.broad)
	} else if s := t.sessions[c.session]; others > 0 && s != nil && s.leases[e] != nil {
		// The session's own queries in flight may have read the old state.
		t.seq++
		s.leases[e].seq = t.seq
		others--
	}
	if others == 0 {
		return
	}
	if !t.backlog.exhausted() {
		t.recallHolders(c, e, k, now)
		return
	}
	c.unrecalled = append(c.unrecalled, changedKey{e, k})
	if !c.incomplete {
		c.incomplete = true
		t.backlog.start(&t.backlog.urgent, func() bool { return t.recallNext(c, t.jobTime(now)) })
	}
}

// recallNext is the job that works off c.unrecalled.
func (t *Table) recallNext(c *Change, now time.Duration) (more bool) {
	if len(c.unrecalled) == 0 {
		c.incomplete = false
		c.wake()
		return false
	}
	next := c.unrecalled[0]
	c.unrecalled = c.unrecalled[1:]
	t.recallHolders(c, next.e, next.key, now)
	return true
}

func (t *Table) recallHolders(c *Change, e *entry, k Key, now time.Duration) {
	if k.Kind == Open {
		t.askOpeners(c, e, now)
	} else {
		t.recallLeases(c, e, k, now)
	}
}

// pend counts the change among the pending ones of a key.
func (c *Change) pend(e *entry) {
	e.mark = c
	c.keys = append(c.keys, e)
	if c.changesOnlyTimes(e.key) {
		e.timesOnly++
	}
	if e.pending++; e.pending == 1 {
		e.changer = c.session
	} else if e.changer != c.session {
		e.changer = 0
	}
}

// recallLeases recalls the other sessions' leases of the entry e, which c changes as k says.
func (t *Table) recallLeases(c *Change, e *entry, k Key, now time.Duration) {
	if skipped, ok := t.joinGroup(&c.Wait, c.session, k); ok {
		for _, s := range skipped {
			if h := s.leases[e]; h != nil {
				t.recallLease(c, h, k, now)
			}
		}
		return
	}
	var skipped []*session
	many := len(e.holders) > t.fanOut
	for i := 0; i < len(e.holders); {
		h := e.holders[i]
		if awaited := t.recallLease(c, h, k, now); h.gone {
			continue // Another holder has taken its place.
		} else if many && !awaited {
			skipped = append(skipped, h.s)
		}
		i++
	}
	if many {
		t.formGroup(&c.Wait, c.session, k, skipped)
	}
}

// recallLease recalls one lease for c, or ends it if it has expired. It reports whether c waits.
func (t *Table) recallLease(c *Change, h *hold, k Key, now time.Duration) (awaited bool) {
	switch {
	case h.detached():
		t.drop(h)
	case h.s.id == c.session, h.contentOnly && k.AttrsOnly:
		t.backlog.work++
	case h.s.expired(now):
		t.lapse(h.s)
		t.drop(h)
	case c.changesOnlyTimes(h.e.key) && now < h.lazyUntil:
		t.recallLazily(h, now)
	default:
		k.AttrsOnly = k.AttrsOnly && h.told // Withdraw could end it unknown to the session.
		t.recall(h.s, k, &c.Wait, now)
		return true
	}
	return false
}

// ask asks a session whether an inode is open, or takes it to be where the session is silent.
func (t *Table) ask(c *Change, s *session, k Key, now time.Duration) {
	r := t.recall(s, k, &c.Wait, now)
	if s.expired(now) {
		t.held(r)
	}
}

// askOpeners asks the other sessions that may have an inode open.
func (t *Table) askOpeners(c *Change, e *entry, now time.Duration) {
	for _, h := range e.holders {
		if h.s.id != c.session && !h.detached() {
			t.ask(c, h.s, e.key, now)
		}
	}
	for _, s := range t.broad {
		if s.id != c.session && s.opens[e] == nil {
			t.ask(c, s, e.key, now)
		}
	}
}

// End ends a change that has been applied or canceled. c must not be used again.
func (t *Table) End(c *Change) {
	c.unrecalled = nil
	if !c.Waiting() {
		t.finish(c)
		return
	}
	// The keys stay pending until all recalls are withdrawn. Otherwise the answer to one of them could
	// end a newer lease.
	t.backlog.start(&t.backlog.urgent, func() bool {
		more := t.withdrawNext(&c.Wait)
		if !more {
			t.finish(c)
		}
		return more
	})
}

// finish releases the keys of a change.
func (t *Table) finish(c *Change) {
	t.backlog.work += len(c.keys)
	t.Cancel(&c.Wait)
	t.ends++
	c.unfollow()
	for _, e := range c.keys {
		if e.key.Kind == Name && !c.Owner {
			t.leaveQueue(c, e)
		}
		if e.mark == c {
			e.mark = nil
		}
		if e.taker == c {
			e.taker = nil
		}
		if c.changesOnlyTimes(e.key) {
			e.timesOnly--
		}
		e.pending--
		if e.pending == 0 {
			e.changer = 0
			for _, w := range e.openers {
				w.opening = nil
				w.wake()
			}
			e.openers = nil
			t.retire(e)
		}
	}
	c.keys, c.rewrites = nil, nil
	t.audit()
}

func (t *Table) leaveQueue(c *Change, e *entry) {
	at := 0
	for e.queue[at] != c {
		at++
	}
	for _, later := range e.queue[at+1:] {
		if later.look || c.look {
			if later.before--; later.before == 0 {
				later.wake()
			}
		}
	}
	e.queue = remove(e.queue, c)
}

// Grant gathers the leases of one answer. Its zero value is ready.
type Grant struct {
	s     *session
	epoch uint64
	holds []granted
	some  [2]granted
	bad   bool
}

type granted struct {
	h    *hold
	seq  uint64
	made bool // by this grant
}

// Register gives a session leases of keys, before what they are of is read: all or none.
// It is refused where the session's epoch or its time has passed, a change is pending, or a
// bound is met.
func (t *Table) Register(g *Grant, id cfs.SessionID, epoch uint64, now time.Duration, keys ...Key) bool {
	s := t.sessions[id]
	ok := !g.bad && s != nil && s.adopted && epoch == s.epoch && !s.expired(now) && !t.changing(s, keys)
	if ok {
		t.makeRoom(s, len(keys), now)
	}
	if !ok || !s.adopted || !t.fitsKeys(s, keys) {
		g.bad = true
		t.Stats.Refused++
		return false
	}
	if g.holds == nil {
		g.holds = g.some[:0]
	}
	g.s, g.epoch = s, epoch
	for _, k := range keys {
		e := t.entry(k)
		h := s.leases[e]
		made := h == nil
		if made {
			h = t.addHold(s, e)
		}
		t.touch(h)
		t.restoreAttrs(h)
		g.holds = append(g.holds, granted{h, t.seq, made})
	}
	return true
}

// Made reports that something is registered.
func (g *Grant) Made() bool { return len(g.holds) > 0 }

// changing reports whether one of the keys is being changed, by a command or under another session's range lease.
func (t *Table) changing(s *session, keys []Key) bool {
	for _, k := range keys {
		if e := t.keys[k]; e != nil && e.pending > 0 || t.Ranges.heldByOther(s.id, k.Ino) || t.isAnswering(s, k) {
			return true
		}
	}
	return false
}

// Standing reports that all that was registered stands still.
func (t *Table) Standing(g *Grant) bool {
	if g.bad || g.s == nil || g.s.epoch != g.epoch {
		return false
	}
	for _, r := range g.holds {
		if !r.h.live() || r.h.seq > r.seq {
			return false
		}
	}
	return true
}

// Tell is Standing for an answer that says so to the session.
func (t *Table) Tell(g *Grant) bool {
	if !t.Standing(g) {
		return false
	}
	for _, r := range g.holds {
		r.h.told, r.h.queried = true, true
	}
	return true
}

// Withdraw takes back what was registered, of an answer that is not leased after all: the
// session has not been told of it, so it need not be asked to give it back.
func (t *Table) Withdraw(g *Grant) {
	for _, r := range g.holds {
		if !r.made || !r.h.live() || r.h.told {
			continue
		}
		s, k := r.h.s, r.h.e.key
		t.drop(r.h)
		if asked := t.recallOf(s, k); asked != nil {
			t.done(asked)
		}
	}
	*g = Grant{bad: true}
}

// Changes is the number of changes that have ended: what was read since the same number of
// them, and is not being changed, is what it was.
func (t *Table) Changes() uint64 { return t.ends }

// Earn gives the changing session leases of what it has changed, before the change ends:
// of the names, and of the inodes of which it has the attributes. False where it gets none.
func (t *Table) Earn(c *Change, inodes []cfs.Ino, now time.Duration) bool {
	s := t.sessions[c.session]
	if s == nil || !s.adopted || s.expired(now) {
		return false
	}
	n := 0
	for _, e := range c.keys {
		if e.key.Kind == List && s.leases[e] != nil {
			t.touch(s.leases[e]) // The client updates its listing, and never asks for it again.
		}
		if e.key.Kind == Name {
			n += 2
			if e.pending > 1 {
				return false
			}
		}
	}
	t.makeRoom(s, n+len(inodes), now)
	if !s.adopted || !t.fits(s, n+len(inodes)) {
		t.Stats.Refused++
		return false
	}
	for _, i := range inodes {
		k := Key{Kind: Attr, Ino: i}
		if e := t.keys[k]; e != nil && e.pending > 0 && e.changer != s.id && !s.toleratesPending(e) || t.Ranges.heldByOther(s.id, i) || t.isAnswering(s, k) {
			return false
		}
	}
	for _, e := range c.keys {
		if e.key.Kind == Name {
			t.tell(s, e)
			t.tell(s, t.entry(Key{Kind: Names, Ino: e.key.Ino}))
		}
	}
	for _, i := range inodes {
		t.earnAttr(s, t.entry(Key{Kind: Attr, Ino: i}), now)
	}
	return true
}

// tell gives a session a lease that it is told of at once.
func (t *Table) tell(s *session, e *entry) {
	h := s.leases[e]
	if h == nil {
		h = t.addHold(s, e)
	}
	t.touch(h)
	t.restoreAttrs(h)
	h.told = true
}

// OpenQuietly notes that a session has an inode open for reading, if nobody has to be waited for, or told, for that. The mark is for Unopened.
func (t *Table) OpenQuietly(id cfs.SessionID, i cfs.Ino) (mark uint64, ok bool) {
	s, e := t.sessions[id], t.keys[Key{Kind: Open, Ino: i}]
	if s == nil || t.opensFull(s) && !t.broad.has(s) || e != nil && e.pending > 0 || t.isShared(id, e) {
		return 0, false
	}
	if !t.fits(s, 2) { // Unlike a real open, a prefetch can be refused.
		return 0, false
	}
	if len(t.broadWriters) > 1 || len(t.broadWriters) == 1 && t.broadWriters[0] != s {
		return 0, false
	}
	if h, _ := t.addOpen(s, i, false, unaware); h != nil {
		t.setUnaware(h)
		return h.seq, true
	}
	return t.seq, true
}

// Unopened takes back what OpenQuietly has noted of an inode that is not there, unless the session has opened it since: then it is there now.
func (t *Table) Unopened(id cfs.SessionID, i cfs.Ino, mark uint64) {
	s, e := t.sessions[id], t.keys[Key{Kind: Open, Ino: i}]
	if s == nil || e == nil {
		return
	}
	if h := s.opens[e]; h != nil && h.seq == mark {
		t.drop(h)
	}
}

// Opening records that a session opens an inode, before its state is read, and calls share. If a
// change is taking the inode's name, w waits for its end instead, and nothing is recorded. If again is
// set, the caller must call Opening again when w has ended its wait.
func (t *Table) Opening(w *Wait, id cfs.SessionID, i cfs.Ino, writes bool, now time.Duration) (added, again bool) {
	s := t.sessions[id]
	if s == nil {
		return false, false
	}
	if e := t.keys[Key{Kind: Open, Ino: i}]; e != nil && e.pending > 0 {
		w.opening = e
		e.openers = append(e.openers, w)
		return false, true
	}
	t.makeRoom(s, 1, now)
	// If the table has all open inodes of the session, a new one has no dirty data outside an exclusive
	// lease. The session learns from the answer whether the inode is shared.
	aware := unaware
	if s.adopted && !s.openList.due && !s.expired(now) && !t.broad.has(s) {
		aware = flushed
	}
	_, added = t.addOpen(s, i, writes, aware)
	return added, t.share(w, id, i, now)
}
