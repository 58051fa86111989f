package restripequeue

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// storeEvery is the interval at which a scan's position is stored. A shorter scan never is.
const storeEvery = 30 * time.Second

// cursor is the position of a scan over all files.
type cursor struct {
	running  bool
	at       cfs.Ino // where the last page began
	stored   cfs.Ino // the position to store
	storedAt time.Time
}

func newCursor(stored cfs.Ino) cursor {
	return cursor{running: stored != 0, at: stored, stored: stored, storedAt: time.Now()}
}

// begin notes the start of a page. It moves a first page to where the last scan has stopped, and
// reports whether it has.
func (c *cursor) begin(q *cfs.Query) (resumed bool) {
	if !c.running {
		c.running, c.storedAt = true, time.Now()
	}
	if resumed = isFirstPage(q) && c.at != 0; resumed {
		q.Ino = c.at
	}
	c.at = q.Ino
	return resumed
}

// position returns the position to store.
func (c *cursor) position(now time.Time) cfs.Ino {
	if c.running && now.Sub(c.storedAt) >= storeEvery {
		c.stored, c.storedAt = c.at, now
	}
	return c.stored
}

func isFirstPage(q *cfs.Query) bool { return q.Ino == 0 && q.Off == 0 }
