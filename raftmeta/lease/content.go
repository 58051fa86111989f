package lease

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
)

// An Attr lease covers a file's attributes and its content. If only the attributes change, a
// session that has the file open keeps the lease for the content, and with it its cached pages.
//
// Many programs open a file for writing and only read it. Such a session is passive. It counts as a
// writer for coherence, but the others may go on caching until a session becomes active.

// attrsDropped records the answer to a recall with AttrsOnly.
func (t *Table) attrsDropped(r *Recall, keepsContent bool) {
	switch h := r.s.leases[t.keys[Key{Kind: Attr, Ino: r.Key.Ino}]]; {
	case h == nil:
	case keepsContent:
		t.seq++
		h.seq, h.contentOnly = t.seq, true
	default:
		t.drop(h)
	}
}

// restoreAttrs makes a lease cover the attributes again.
func (t *Table) restoreAttrs(h *hold) {
	if h.contentOnly {
		h.contentOnly = false
		t.closeLeaseGroups(h.e.key)
	}
}

// closeLeaseGroups is closeGroup for all recalls of a lease.
func (t *Table) closeLeaseGroups(k Key) {
	if t.closeGroup(k); k.Kind == Attr {
		k.AttrsOnly = true
		t.closeGroup(k)
	}
}

// noteRewrite records that c may change the content behind an Attr key.
func (t *Table) noteRewrite(c *Change, e *entry) {
	if invariants.Enabled {
		c.rewrites = append(c.rewrites, e)
	}
	t.SetPassive(c.session, e.key.Ino, false)
}

// SetPassive records whether a session that has a file open for writing is passive.
func (t *Table) SetPassive(id cfs.SessionID, i cfs.Ino, passive bool) {
	if h := t.openOf(id, i); h != nil {
		h.setActive(h.writes && !passive)
	}
}

// Quiet reports whether no other session that has a file open is active.
func (t *Table) Quiet(id cfs.SessionID, i cfs.Ino) bool {
	h := t.openOf(id, i)
	return h != nil && (h.e.active == 0 || h.e.active == 1 && h.active)
}

func (t *Table) openOf(id cfs.SessionID, i cfs.Ino) *hold {
	if s := t.sessions[id]; s != nil {
		return s.opens[t.keys[Key{Kind: Open, Ino: i}]]
	}
	return nil
}

func (h *hold) setActive(active bool) {
	switch {
	case active && !h.active:
		h.e.active++
	case h.active && !active:
		h.e.active--
	}
	h.active = active
}
