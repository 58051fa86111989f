package lease

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Share notifies all other sessions that have an inode open that session id has opened it, if any
// of them may write. w waits for their answers.
//
// Deprecated: Use [Table.Opening], which does not ask the sessions that already know.
func (t *Table) Share(w *Wait, id cfs.SessionID, i cfs.Ino, now time.Duration) {
	e := t.keys[Key{Kind: Open, Ino: i}]
	o := opener{t: t, w: w, id: id, ino: i, e: e, writes: t.writes(id, e), now: now}
	needed, aware := o.holders()
	o.tellAll(needed)
	for _, h := range aware {
		o.tellHolder(h)
	}
	o.tellBroad()
}
