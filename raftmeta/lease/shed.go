package lease

import (
	"cmp"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// To shed a record is to recall it only in order to free its memory. A client serves such a recall
// like any other. The table keeps them apart, because no request waits for them: they go out only
// when nothing else is due, and never make a session overdue.
//
// An open record is shed by a probe (Attr with Idle), and stays if the file is still open. The Attr
// lease of such a file is recalled only after the answer Closed, so an open file keeps its pages.

const (
	// shedWindow bounds the recalls that a client is serving for shedding. It is small because an
	// awaited recall may queue behind them in the client.
	shedWindow = 256
	// minKept is the number of leases that a session keeps however few it uses. A mounted snapshot
	// depends on one that its client does not count.
	minKept = 16
	// shedIDBit marks the IDs of these recalls. Each session numbers its own, because they would use
	// up the 32 bits that a term has for epochs.
	shedIDBit = 1 << 63
)

// shedder is the state of shedding in one session.
type shedder struct {
	leases, opens int           // how many of its oldest records are still to be queued
	queue         []shedRecall  // sorted by ID
	since         time.Duration // when the client was first expected to answer the head of the queue
	lastID        uint64
	canceledID    uint64 // recalls up to this one are of earlier epochs

	// inUse estimates the records that cannot be shed because their files are open. It is reset at
	// inUseUntil, because clients do not report closes.
	inUse      int
	inUseUntil time.Duration
	// noProbes is set for a client that does not say whether a file is open (0.3.0 and older).
	noProbes bool
}

type shedRecall struct {
	id                  uint64
	h                   *hold // nil once the recall has ended
	key                 Key
	isSent              bool
	firstSent, lastSent time.Duration
}

// current reports whether the record has neither ended nor been used since the recall was queued.
func (r *shedRecall) current() bool { return r.h != nil && r.h.live() && r.h.shedID == r.id }

// pending returns the number of records that are about to be shed.
func (d *shedder) pending() int { return d.leases + d.opens + len(d.queue) }

func (d *shedder) isQueued(h *hold) bool { return h.shedID > d.canceledID }

// find returns the queued recall with the given ID, or nil.
func (d *shedder) find(id uint64) *shedRecall {
	at, found := slices.BinarySearchFunc(d.queue, id, func(r shedRecall, id uint64) int { return cmp.Compare(r.id, id) })
	if !found {
		return nil
	}
	return &d.queue[at]
}

// cancel stops all shedding, at the end of an epoch.
func (d *shedder) cancel() {
	*d = shedder{lastID: d.lastID, canceledID: d.lastID, noProbes: d.noProbes}
}

// ShedIdle recalls a session's oldest leases and records of closed files, so that about inUse of
// each are left. No request waits for these recalls. Each round disturbs the client's whole cache,
// so it does nothing unless a quarter of the records are idle.
func (t *Table) ShedIdle(id cfs.SessionID, inUse int, now time.Duration) {
	s := t.sessions[id]
	if s == nil || !s.adopted {
		return
	}
	leases, opens := max(0, len(s.leases)-inUse-minKept), max(0, len(s.opens)-inUse-minKept)
	if 4*(leases+opens) > len(s.leases)+len(s.opens) {
		s.shedOldest(leases, opens, now)
	}
}

// shedOldest makes the session's watch shed its queue, and that many of its oldest records.
func (s *session) shedOldest(leases, opens int, now time.Duration) {
	d := &s.shed
	if d.pending() == 0 {
		d.since = now
	}
	d.leases, d.opens = max(d.leases, leases), max(d.opens, opens)
	s.wake()
}

// queueShed queues the recall of a record, or first a probe if its file may be open.
func (t *Table) queueShed(h *hold) {
	s, key := h.s, h.e.key
	probe := Key{Kind: Attr, Ino: key.Ino, Idle: true}
	switch open := t.openOf(s.id, key.Ino); {
	case s.shed.isQueued(h), key.Kind == Open && s.shed.noProbes:
	case key.Kind == Open:
		t.queueRecall(h, probe)
	case key.Kind != Attr || s.shed.noProbes:
		t.queueRecall(h, h.shedKey())
	case open != nil:
		t.queueShed(open)
		h.shedID = open.shedID // The answer to the probe decides about the lease too.
	case h.earned || t.broad.has(s):
		// The file may be open without a record, as under an exclusive lease. AttrsOnly would not save
		// its pages if the client has evicted the attributes.
		t.queueRecall(h, probe)
	default:
		t.queueRecall(h, h.shedKey())
	}
}

// shedKey returns the key of the recall that sheds a lease.
func (h *hold) shedKey() Key {
	key := h.e.key
	// A client that has just opened the file may keep its content, unless Withdraw can end the lease.
	key.AttrsOnly = key.Kind == Attr && h.told
	return key
}

func (t *Table) queueRecall(h *hold, key Key) {
	d := &h.s.shed
	d.lastID++
	h.shedID = d.lastID
	d.queue = append(d.queue, shedRecall{id: h.shedID, h: h, key: key})
	t.backlog.work++
}

// queueOldest queues up to n of the oldest records of a list, and returns how many of those did not
// fit in the window.
func (t *Table) queueOldest(d *shedder, ages *ageList, n int) int {
	for h := ages.oldest; h != nil && n > 0; h = h.newer {
		if len(d.queue) >= shedWindow {
			return n
		}
		if !d.isQueued(h) {
			t.queueShed(h)
			n--
		}
	}
	return 0
}

// refillShed removes the ended recalls from a session's queue, and adds the next batch.
func (t *Table) refillShed(s *session) {
	d := &s.shed
	for i := range d.queue {
		// A recall that has been sent occupies the window until the client has served it.
		if r := &d.queue[i]; r.h != nil && !r.isSent && !r.current() {
			t.endShed(s, r)
		}
	}
	t.backlog.work += len(d.queue) / scansPerUnit
	d.queue = slices.DeleteFunc(d.queue, func(r shedRecall) bool { return r.h == nil })
	if d.noProbes {
		d.opens = 0
	}
	if len(d.queue) <= shedWindow/2 {
		d.opens = t.queueOldest(d, &s.openAges, d.opens)
		d.leases = t.queueOldest(d, &s.leaseAges, d.leases)
	}
}

// dueShed is Due for the recalls that shed records. next is the result of Due so far.
func (t *Table) dueShed(s *session, out []Recall, limit int, now, next time.Duration) ([]Recall, time.Duration) {
	t.refillShed(s)
	d := &s.shed
	if len(d.queue) == 0 {
		d.queue = nil // An idle session keeps no buffer.
		return out, next
	}
	for i := 0; i < min(len(d.queue), shedWindow) && len(out) < limit; i++ {
		r := &d.queue[i]
		if again := r.lastSent + t.cfg.AskAgain; r.isSent && now < again {
			next = min(cmp.Or(next, again), again)
			continue
		}
		if !r.isSent {
			r.isSent, r.firstSent = true, now
		}
		r.lastSent = now
		out = append(out, Recall{ID: r.id, Key: r.key})
	}
	if head := &d.queue[0]; head.isSent {
		d.since = head.firstSent
	}
	return out, next
}

// endShed ends a recall. For a probe, it returns the Attr lease that awaited the answer, if any.
func (t *Table) endShed(s *session, r *shedRecall) *hold {
	r.h = nil
	if !r.key.Idle {
		return nil
	}
	attr := s.leases[t.keys[Key{Kind: Attr, Ino: r.key.Ino}]]
	if attr == nil || attr.shedID != r.id {
		return nil
	}
	attr.shedID = 0
	return attr
}

// ackShed is Ack for a recall that sheds a record.
func (t *Table) ackShed(s *session, id uint64, a Answer) {
	d := &s.shed
	r := d.find(id)
	if r == nil || !r.isSent {
		return
	}
	h, current, isProbe := r.h, r.current(), r.key.Idle
	attr := t.endShed(s, r)
	switch {
	case !current:
		return
	case isProbe && a == Dropped: // An older client takes a probe for a recall of the attributes.
		d.noProbes, h.shedID = true, 0
	case h == attr && a == Closed: // The probe was for the lease alone.
	case isProbe && a == Closed, a == Dropped:
		t.drop(h)
		t.Stats.Shed++
		d.inUse = max(d.inUse-1, 0)
	default:
		t.touch(h)
		d.inUse++
		if attr != nil && attr != h {
			t.touch(attr)
			d.inUse++
		}
		return
	}
	if attr != nil {
		t.queueRecall(attr, attr.shedKey())
	}
}
