package lease

import (
	"container/heap"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// maxKept bounds the recalls of a session that stay though nobody waits for them: they
// tell it of inodes that lost their names while it was silent.
const maxKept = 4096

// Recall is what a session is asked to give back or to tell.
type Recall struct {
	ID   uint64
	Key  Key
	Held bool // a change went on with a hold in the session's name: it stays until the session has answered

	s      *session
	at     time.Duration // when it was made
	sent   time.Duration // when last
	lazyAt time.Duration // if set, it outlasts its waiters, and without any is not sent earlier
	isSent bool
	seq    uint64 // what the session opened since is not meant
	making int    // changes under way that make holds of it: it is not told before they end
	waits  []*Wait
	sooner *Recall
	later  *Recall
}

// lapses reports that silence ends it.
func (r *Recall) lapses() bool {
	return r.Key.Kind != Report && r.Key.Kind != Exclusive && r.Key.Kind != Range && r.Key.Kind != Locks && !r.Key.Flush
}

// Held is a session that keeps an inode open which loses its last name.
type Held struct {
	Ino     cfs.Ino
	Session cfs.SessionID
}

// Wait is somebody who waits for recalls. Wake, if it is there (with room for one), gets a
// token whenever the wait may have ended.
type Wait struct {
	Wake   chan struct{}
	Holds  []Held   // of open inodes, as far as they have been answered
	Report cfs.Attr // that a Report was answered with; Ino 0 for none
	Shared bool     // a session of which it is not known whether it has the inode open may have it
	// Unsynced is set if a session has answered a Sync without committing anything.
	Unsynced bool
	// Answered has the sessions that have served a Sync. The others' may end without an answer.
	Answered []cfs.SessionID
	// Background marks a wait that is no reason to end a silent session.
	Background bool
	// Late marks the wait of a command that replays after an absence.
	Late bool

	recalls []*Recall
	index   map[*Recall]int // positions in recalls, if those are many
	made    []*Recall       // from which it has holds
	opening *entry
	claimed []cfs.Ino
	groups  []*group // that it is a member of
	owner   *group   // set if this is the wait of a group
	probe   probe
	// incomplete is set while a job still has to create some of its recalls.
	incomplete bool
}

// Waiting reports that recalls are still open.
func (w *Wait) Waiting() bool {
	return len(w.recalls) > 0 || len(w.groups) > 0 || w.opening != nil || w.incomplete
}

// awaits reports whether w waits for r. It searches the shorter of their lists.
func (w *Wait) awaits(r *Recall) bool {
	if len(r.waits) < len(w.recalls) {
		return slices.Contains(r.waits, w)
	}
	return w.isLinked(r)
}

func (w *Wait) wake() { poke(w.Wake) }

func (s *session) wake() { poke(s.notify) }

func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// remove takes the first x out of list, whose order stays.
func remove[T comparable](list []T, x T) []T {
	for i := range list {
		if list[i] == x {
			copy(list[i:], list[i+1:])
			var zero T
			list[len(list)-1] = zero
			return list[:len(list)-1]
		}
	}
	return list
}

type sessionKey struct {
	s   *session
	key Key
}

// recallOf returns the latest recall of a key from a session, or nil.
func (t *Table) recallOf(s *session, k Key) *Recall {
	if s.recalls == 0 {
		return nil
	}
	return t.recallsByKey[sessionKey{s, k}]
}

// recall asks s for k on behalf of w, nil for nobody. Whoever waits for the same waits
// for the same recall; but a report that is on its way, or who has an inode open, may be older than the question.
func (t *Table) recall(s *session, k Key, w *Wait, now time.Duration) *Recall {
	t.backlog.work++
	r := t.recallOf(s, k)
	// An obsolete recall ends without an answer, so it must not get a new waiter.
	switch {
	case r == nil || !r.obsolete():
	case k.Kind == Share: // Its end could reorder the holders that the caller iterates over.
		r = nil
	default:
		t.endObsolete(r)
		r = t.recallOf(s, k)
	}
	if r == nil || (k.Kind == Report || k.Kind == Share || k.Kind == Sync) && r.isSent {
		r = &Recall{ID: t.next(), Key: k, s: s, at: now, sooner: s.last}
		if s.last != nil {
			s.last.later = r
		} else {
			s.first, t.recalled[s.id] = r, s
		}
		s.last = r
		if t.recallOf(s, k) == nil {
			s.recalls++
		}
		t.recallsByKey[sessionKey{s, k}] = r
		t.recalls[r.ID] = r
		r.seq = t.seq
		if k.Kind == Share {
			s.asks(k.Ino, now, t.cfg.LeaseTime)
		}
		switch k.Kind {
		case Sync:
			t.Stats.Syncs++
		case Range:
			t.Stats.Ranges++
		case Locks:
			t.Stats.Locks++
		default:
			t.Stats.Recalls[k.Kind]++
		}
		s.wake()
	}
	if w != nil {
		t.await(w, r, now)
	}
	return r
}

// await makes w wait for r.
func (t *Table) await(w *Wait, r *Recall, now time.Duration) {
	s := r.s
	if r.lazyAt != 0 {
		s.wake()
	}
	if r.Held && len(r.waits) == 0 {
		t.reissue(r) // A response in flight predates this recall.
	}
	if w.awaits(r) {
		return
	}
	if len(r.waits) == 0 && r.lapses() {
		r.at = now
		if s.waiting++; s.waiting == 1 {
			heap.Push(&t.asked, s)
		}
	}
	r.waits = append(r.waits, w)
	w.link(r)
}

// reissue gives r a new ID, so that a response to the old one does not complete it.
func (t *Table) reissue(r *Recall) {
	delete(t.recalls, r.ID)
	r.ID, r.isSent, r.seq = t.next(), false, t.seq
	t.recalls[r.ID] = r
	r.s.wake()
}

// release lets those go who wait for r.
func (t *Table) release(r *Recall) {
	if len(r.waits) == 0 {
		return
	}
	waits := r.waits
	r.waits = nil
	t.backlog.work += len(waits)
	t.unasked(r)
	for _, w := range waits {
		w.unlink(r)
		switch {
		case w.owner != nil && len(w.recalls) <= t.fanOut:
			t.dissolve(w.owner)
		case len(w.recalls) == 0:
			w.wake()
		}
	}
}

// unasked notes that nobody waits for r any more.
func (t *Table) unasked(r *Recall) {
	if !r.lapses() {
		return
	}
	if r.s.waiting--; r.s.waiting == 0 {
		heap.Remove(&t.asked, r.s.expiry.index)
	}
}

// done ends a recall.
func (t *Table) done(r *Recall) {
	t.release(r)
	delete(t.recalls, r.ID)
	s := r.s
	t.backlog.work++
	if s.unswept == r {
		s.unswept = r.later
	}
	if t.recallOf(s, r.Key) == r {
		delete(t.recallsByKey, sessionKey{s, r.Key})
		s.recalls--
	}
	if r.sooner != nil {
		r.sooner.later = r.later
	} else {
		s.first = r.later
	}
	if r.later != nil {
		r.later.sooner = r.sooner
	} else {
		s.last = r.sooner
	}
	if s.first == nil && t.recalled[s.id] == s {
		delete(t.recalled, s.id)
	}
}

// held answers the recall of an open inode by silence. It stays, as another question, so that the
// session learns of it and releases what it has not got open.
func (t *Table) held(r *Recall) {
	if len(r.waits) == 0 {
		return
	}
	for _, w := range r.waits {
		w.Holds = append(w.Holds, Held{r.Key.Ino, r.s.id})
		w.made = append(w.made, r)
		r.making++
	}
	t.release(r)
	if r.s.recalls > maxKept {
		r.s.untold, r.s.toldTo = true, 0
		t.done(r)
		return
	}
	r.Held = true
	t.reissue(r)
}

// Untold reports that a session may have holds that it was not told of: those of an earlier leader, or more than are remembered.
// They are in the state, from the inode after the one that is returned on, and are given to TellHolds.
func (t *Table) Untold(id cfs.SessionID) (after cfs.Ino, untold bool) {
	s := t.sessions[id]
	if s == nil || !s.untold || !s.adopted || s.recalls > maxKept/2 {
		return 0, false
	}
	return s.toldTo, true
}

// TellHolds tells a session of holds in its name, in the order of the inodes: it releases what it has not open. more says that there are others.
func (t *Table) TellHolds(id cfs.SessionID, held []cfs.Ino, more bool, now time.Duration) {
	s := t.sessions[id]
	if s == nil {
		return
	}
	s.untold = more
	for _, i := range held {
		s.toldTo = i
		if r := t.recall(s, Key{Kind: Open, Ino: i}, nil, now); len(r.waits) == 0 {
			r.Held = true
		}
	}
}

// withdrawNext makes w stop waiting for one recall or group. It returns false if none was left.
func (t *Table) withdrawNext(w *Wait) bool {
	if n := len(w.groups); n > 0 {
		t.leaveGroup(w, w.groups[n-1])
		return true
	}
	if len(w.recalls) == 0 {
		return false
	}
	r := w.recalls[len(w.recalls)-1]
	w.unlink(r)
	r.waits = remove(r.waits, w)
	if len(r.waits) == 0 {
		t.unasked(r)
		if !r.Held && r.lazyAt == 0 {
			t.done(r)
		}
	}
	return true
}

// announceHolds lets Due deliver the recalls for which an ended change has created holds.
func (t *Table) announceHolds(made []*Recall) {
	t.backlog.start(&t.backlog.urgent, func() bool {
		r := made[0]
		made = made[1:]
		r.making--
		if r.making == 0 {
			r.s.wake()
		}
		return len(made) > 0
	})
}

// Cancel ends a wait, and withdraws the recalls that have no other waiter.
func (t *Table) Cancel(w *Wait) {
	for more := true; more; {
		more = t.withdrawNext(w)
	}
	t.Ranges.unclaim(w)
	if len(w.made) > 0 {
		t.announceHolds(w.made)
	}
	w.made, w.probe = nil, probe{}
	if e := w.opening; e != nil {
		w.opening = nil
		e.openers = remove(e.openers, w)
		t.retire(e)
	}
}

// Recall makes w wait for what the owner of an inode is to do about its exclusive lease: k is
// Report or Exclusive. There is nothing to wait for where the owner is gone or absent.
func (t *Table) Recall(w *Wait, owner cfs.SessionID, k Kind, i cfs.Ino, now time.Duration) {
	if s := t.sessions[owner]; s != nil && !s.absent {
		t.recall(s, Key{Kind: k, Ino: i}, w, now)
	}
}

// RecallIdle makes w wait until a session has returned its exclusive lease on an inode, or has
// declined because the inode is open. A session whose read leases have expired is not asked, because
// it is unlikely to answer.
func (t *Table) RecallIdle(w *Wait, owner cfs.SessionID, i cfs.Ino, now time.Duration) {
	if s := t.sessions[owner]; s != nil && !s.expired(now) {
		t.recall(s, Key{Kind: Report, Ino: i, Idle: true}, w, now)
	}
}

// RecallLocks makes w wait until a session has been asked for its lock leases on a file. It returns
// false instead if the session is silent.
func (t *Table) RecallLocks(w *Wait, holder cfs.SessionID, i cfs.Ino, now time.Duration) bool {
	if s := t.sessions[holder]; s != nil && !s.expired(now) {
		t.recall(s, Key{Kind: Locks, Ino: i}, w, now)
	}
	return !t.Silent(holder, now)
}

// Silent reports whether a session is open, and its read leases have expired.
func (t *Table) Silent(id cfs.SessionID, now time.Duration) bool {
	s := t.sessions[id]
	return s != nil && s.expired(now)
}

// Answer is how a recall is answered. The numbers are those of wire.AckKind.
type Answer uint8

// The answers.
const (
	Dropped Answer = iota + 1
	StaysOpen
	Reported
	Writes // the inode stays open, and the session may write to it
	Synced
	Closed
	// Passive is Writes from a session that is passive. On the wire it is a flag.
	Passive Answer = 0xff
)

// Ack takes a session's answer to a recall. One that does not fit, or is of a recall that has
// ended, changes nothing.
func (t *Table) Ack(id cfs.SessionID, recall uint64, a Answer, attr *cfs.Attr) {
	if s := t.sessions[id]; s != nil && recall&shedIDBit != 0 {
		t.ackShed(s, recall, a)
		return
	}
	r := t.recalls[recall]
	if r != nil && r.obsolete() && !r.Held { // The answer may be older than a lease of the new epoch.
		return
	}
	if r == nil || r.s.id != id {
		return
	}
	switch {
	case r.Key.Kind == Share:
		t.shared(r, a)
	case r.Key.Kind == Sync:
		for _, w := range r.waits {
			w.Unsynced = w.Unsynced || a != Synced
			if a == Synced {
				w.Answered = append(w.Answered, id)
			}
		}
	case r.Key.Kind == Range:
		t.Ranges.Return(id, r.Key.Ino)
	case r.Key.Kind == Attr && r.Key.Idle:
		t.probed(r, a)
	case r.Key.AttrsOnly && (a == Dropped || a == StaysOpen):
		t.attrsDropped(r, a == StaysOpen)
	case a == Dropped:
		if h := r.s.of(r.Key.Kind)[t.keys[r.Key]]; h != nil && (r.Key.Kind != Open || h.seq <= r.seq) {
			t.drop(h)
		}
	case a == StaysOpen && r.Key.Kind == Open:
		for _, w := range r.waits {
			w.Holds = append(w.Holds, Held{r.Key.Ino, id})
		}
	case a == Reported && r.Key.Kind == Report && attr != nil && attr.Ino == r.Key.Ino:
		for _, w := range r.waits {
			w.Report = *attr
		}
	default:
		return
	}
	t.done(r)
	t.audit()
}

// Notify has c poked when a session has something to be told. It is the session's epoch;
// false for no such session. A session that watches with its epoch knows it.
func (t *Table) Notify(id cfs.SessionID, epoch uint64, c chan struct{}) (uint64, bool) {
	s := t.sessions[id]
	if s == nil {
		return 0, false
	}
	if epoch == s.epoch {
		t.adopt(s)
	}
	if s.notify != c {
		s.wake() // whom c takes the place of
		s.notify = c
	}
	return s.epoch, true
}

// Notified reports that c is still the channel of the session's last Notify.
func (t *Table) Notified(id cfs.SessionID, c chan struct{}) bool {
	s := t.sessions[id]
	return s == nil || s.notify == c
}

// Unnotify ends Notify, unless another has taken the place of c.
func (t *Table) Unnotify(id cfs.SessionID, c chan struct{}) {
	if s := t.sessions[id]; s != nil && s.notify == c {
		s.notify = nil
	}
}

// Due appends to out what a session is to be told now, at most limit: what it has not been
// told yet, and what it was told AskAgain ago and has not answered. It is also
// when there will be something due that has been told before, 0 for never.
func (t *Table) Due(id cfs.SessionID, out []Recall, limit int, now time.Duration) (due []Recall, next time.Duration) {
	s := t.sessions[id]
	if s == nil {
		return out, 0
	}
	before, scanned := len(out), 0
	for r := s.first; r != nil && len(out) < limit; r = r.later {
		scanned++
		if r.making > 0 { // a release would come before the hold
			continue
		}
		var again time.Duration
		if r.isSent {
			again = r.sent + t.cfg.AskAgain
		} else if len(r.waits) == 0 {
			again = r.lazyAt
		}
		if now < again {
			if next == 0 || again < next {
				next = again
			}
			continue
		}
		r.isSent, r.sent = true, now
		out = append(out, Recall{ID: r.ID, Key: r.Key, Held: r.Held})
	}
	t.backlog.work += scanned / scansPerUnit
	// A client answers the recalls of one reply together, so shedding gets replies of its own.
	if len(out) == before && s.shed.pending() > 0 {
		return t.dueShed(s, out, limit, now, next)
	}
	return out, next
}
