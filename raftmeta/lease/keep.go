package lease

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// A session that keeps an inode has its alias open for reading (see cfs.Ino.Kept). The record is
// listed, probed and shed like any other. Nobody writes the alias, so the inode is not
// write-shared.

// Keep records that a session keeps an inode, and reports whether it could. If a change is taking
// the inode's name, w waits for its end instead, and the caller must then call Keep again.
func (t *Table) Keep(w *Wait, id cfs.SessionID, i cfs.Ino, now time.Duration) bool {
	s := t.sessions[id]
	if s == nil || i.IsSnapshot() {
		return true
	}
	// That change has already asked the keepers.
	if e := t.keys[Key{Kind: Open, Ino: i}]; e != nil && e.pending > 0 {
		w.opening = e
		e.openers = append(e.openers, w)
		return false
	}
	t.makeRoom(s, 1, now)
	t.addOpen(s, i.Kept(), false, unaware)
	return true
}

// KeepQuietly is Keep for a file that is opened ahead. It refuses instead of waiting for a change,
// and instead of taking a record that a real open may need.
func (t *Table) KeepQuietly(id cfs.SessionID, i cfs.Ino) bool {
	s := t.sessions[id]
	if s == nil || i.IsSnapshot() || t.opensFull(s) || !t.fits(s, 1) {
		return false
	}
	// That change has already asked the keepers.
	if e := t.keys[Key{Kind: Open, Ino: i}]; e != nil && e.pending > 0 {
		return false
	}
	t.addOpen(s, i.Kept(), false, unaware)
	return true
}

// addKeepers makes a change that takes a name of an inode ask the sessions that keep it.
func (t *Table) addKeepers(c *Change, i cfs.Ino, now time.Duration) {
	if k := (Key{Kind: Open, Ino: i.Kept()}); t.keys[k] != nil {
		t.add(c, k, now)
	}
}
