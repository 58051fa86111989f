package lease

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// A create or unlink changes only the times of its directory. A session may accept that those lag
// while it changes the directory too. Its Attr lease is then recalled later, once for many changes,
// and no change waits for that.

const (
	// lazyFor is how long after a session's own change its lease is recalled lazily.
	lazyFor = time.Second
	// lazyDelay is how long such a recall is held back.
	lazyDelay = 500 * time.Millisecond
)

// SetLazyTimes records whether a session accepts lazy recalls.
func (t *Table) SetLazyTimes(id cfs.SessionID, lazy bool) {
	if s := t.sessions[id]; s != nil {
		s.lazyTimes = lazy
	}
}

func (c *Change) changesOnlyTimes(k Key) bool { return k == Key{Kind: Attr, Ino: c.TimesOnly} }

// toleratesPending reports whether a session may get the lease of a key during its pending changes.
func (s *session) toleratesPending(e *entry) bool { return s.lazyTimes && e.pending == e.timesOnly }

// isAnswering reports whether a session with lazy recalls may have an answer in flight. It would
// end a new lease too.
func (t *Table) isAnswering(s *session, k Key) bool {
	r := t.recallOf(s, k)
	return r != nil && r.isSent && (r.lazyAt != 0 || s.lazyTimes)
}

func (t *Table) recallLazily(h *hold, now time.Duration) {
	if r := t.recall(h.s, h.e.key, nil, now); r.lazyAt == 0 {
		r.lazyAt = now + lazyDelay
	}
}

// earnAttr gives a session the lease of an inode that it has changed.
func (t *Table) earnAttr(s *session, e *entry, now time.Duration) {
	t.tell(s, e)
	h := s.leases[e]
	h.earned = true
	if !s.lazyTimes {
		return
	}
	if h.lazyUntil = now + lazyFor; e.pending > 0 && e.changer != s.id {
		t.recallLazily(h, now)
	}
}
