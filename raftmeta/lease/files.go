package lease

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// A session acquires the exclusive leases of existing files and directories in batches, partly on
// speculation. So this must cost the others little: what any of them uses is left out.

// HasOtherReader reports whether another session has listed a directory or looked up a name in it,
// and still has that lease. Its age says nothing, because the leader does not see cached reads.
func (t *Table) HasOtherReader(id cfs.SessionID, dir cfs.Ino, now time.Duration) bool {
	reads := func(h *hold) bool { return h.queried && h.s.id != id && !h.detached() && !h.s.expired(now) }
	for _, kind := range [...]Kind{List, Names} {
		if e := t.keys[Key{Kind: kind, Ino: dir}]; e != nil && slices.ContainsFunc(e.holders, reads) {
			return true
		}
	}
	return false
}

// ReachFile begins the acquisition of a file. It recalls the other sessions' attributes, and asks
// them whether they still have it open. It returns false if the file is too popular for that.
func (t *Table) ReachFile(c *Change, i cfs.Ino, now time.Duration) bool {
	attr, open := t.keys[Key{Kind: Attr, Ino: i}], t.keys[Key{Kind: Open, Ino: i}]
	crowded := func(e *entry) bool { return e != nil && (len(e.holders) > t.fanOut || e.pending > 0) }
	if crowded(attr) || crowded(open) || !t.knowsAllOpens(c.session) {
		return false
	}
	if open != nil {
		for _, h := range open.holders {
			if h.s.id != c.session && !h.detached() && !h.s.expired(now) {
				t.recall(h.s, Key{Kind: Attr, Ino: i, Idle: true}, &c.Wait, now)
			}
		}
	}
	t.Add(c, []Key{{Kind: Attr, Ino: i, AttrsOnly: true}}, now)
	return true
}

// knowsAllOpens reports whether the table has the open files of all other sessions. Those of an
// absent one do not count.
func (t *Table) knowsAllOpens(id cfs.SessionID) bool {
	return !slices.ContainsFunc(t.broad, func(s *session) bool { return s.id != id && (!s.absent || !s.suspended) })
}

// probed records whether a session has a file open. An older client does not say.
func (t *Table) probed(r *Recall, a Answer) {
	open := t.openOf(r.s.id, r.Key.Ino)
	if a != Closed || open == nil || open.seq > r.seq {
		return
	}
	t.drop(open)
	if h := r.s.leases[t.keys[Key{Kind: Attr, Ino: r.Key.Ino}]]; h != nil && h.contentOnly {
		t.drop(h)
	}
}

// TakeFile follows ReachFile when the change may be proposed, and reports whether no other session
// uses the file. Then other changes and opens of it wait for the end of this one.
func (t *Table) TakeFile(c *Change, i cfs.Ino, now time.Duration) bool {
	s, attr := t.sessions[c.session], t.keys[Key{Kind: Attr, Ino: i}]
	if s == nil || !s.adopted || s.expired(now) || attr.pending > 1 || hasOther(attr.holders, s) {
		return false
	}
	open := t.keys[Key{Kind: Open, Ino: i}]
	if open != nil && (open.pending > 0 || hasOther(open.holders, s)) || len(t.Ranges.holds[i]) > 0 || !t.knowsAllOpens(s.id) {
		return false
	}
	attr.taker = c
	c.pend(t.entry(Key{Kind: Open, Ino: i}))
	return true
}
