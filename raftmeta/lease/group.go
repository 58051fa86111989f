package lease

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// defaultFanOut is the number of holders of a key up to which each request deals with all of them.
const defaultFanOut = 16

// A group waits for the recalls of one key on behalf of several requests. Without it, n requests
// that meet n holders would cost n² steps.
//
// A request need not wait for its own session. The group therefore dissolves when few recalls are
// left, and its members then wait for those themselves.
type group struct {
	Wait
	key     Key
	members []groupMember
	// skipped are the holders that the first member did not have to wait for.
	skipped []*session
}

type groupMember struct {
	w  *Wait
	id cfs.SessionID
}

// formGroup lets later requests share the recalls of k that w waits for, if those are many. The
// caller has recalled every holder except skipped.
func (t *Table) formGroup(w *Wait, id cfs.SessionID, k Key, skipped []*session) {
	if len(w.recalls) <= t.fanOut || w.Background {
		return
	}
	// A change of many keys must not scan all its other recalls again for each key.
	if len(w.recalls) > 2*len(t.sessions)+maxUnindexed {
		return
	}
	t.backlog.work += len(w.recalls) / scansPerUnit
	ofKey := func(r *Recall) bool { return r.Key.Kind == k.Kind && r.Key.Ino == k.Ino && r.Key.Name == k.Name }
	g := &group{key: k, skipped: skipped}
	for _, r := range w.recalls {
		if ofKey(r) {
			g.link(r)
		}
	}
	if len(g.recalls) <= t.fanOut {
		return
	}
	for _, r := range slices.Backward(g.recalls) { // unlink finds the last one at once.
		w.unlink(r)
		r.waits[slices.Index(r.waits, w)] = &g.Wait
	}
	g.owner, t.groups[k] = g, g
	t.joinGroup(w, id, k)
}

// joinGroup makes w wait for the group of k, if there is one. The caller must then deal only with
// the returned holders.
func (t *Table) joinGroup(w *Wait, id cfs.SessionID, k Key) (skipped []*session, ok bool) {
	g := t.groups[k]
	if g == nil || w.Background {
		return nil, false
	}
	if !slices.Contains(w.groups, g) {
		g.members, w.groups = append(g.members, groupMember{w, id}), append(w.groups, g)
	}
	return g.skipped, true
}

// closeGroup keeps later requests out of the group of k, because k has a holder that the group does
// not cover.
func (t *Table) closeGroup(k Key) { delete(t.groups, k) }

// leaveGroup removes w from a group.
func (t *Table) leaveGroup(w *Wait, g *group) {
	w.groups = remove(w.groups, g)
	t.backlog.work += len(g.members) / scansPerUnit
	g.members = slices.DeleteFunc(g.members, func(m groupMember) bool { return m.w == w })
	if len(g.members) == 0 {
		t.dissolve(g)
	}
}

// dissolve hands the remaining recalls of a group to its members.
func (t *Table) dissolve(g *group) {
	if t.groups[g.key] == g {
		t.closeGroup(g.key)
	}
	t.backlog.work += len(g.members)
	for _, m := range g.members {
		m.w.groups, m.w.Shared = remove(m.w.groups, g), m.w.Shared || g.Shared
		for _, r := range g.recalls {
			if r.s.id != m.id && !m.w.awaits(r) {
				r.waits = append(r.waits, m.w)
				m.w.link(r)
			}
		}
		if !m.w.Waiting() {
			m.w.wake()
		}
	}
	t.Cancel(&g.Wait)
}
