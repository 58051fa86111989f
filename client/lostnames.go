package client

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// maxLostNames bounds the inodes whose lost changes are recorded individually.
const maxLostNames = 1 << 14

// loss is the time and cause of a lost change.
type loss struct {
	at  time.Time
	err error
}

// since returns the error, unless the loss was before t.
func (l loss) since(t time.Time) error {
	if l.at.Before(t) {
		return nil
	}
	return l.err
}

// lostNames has the last lost queued operation of each inode, including those not in the table.
type lostNames struct {
	mu   sync.Mutex
	of   map[cfs.Ino]loss
	rest loss // stands for the evicted ones
}

func (l *lostNames) add(i cfs.Ino, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := loss{time.Now(), err}
	if len(l.of) >= maxLostNames {
		l.of, l.rest = nil, now
	}
	if l.of == nil {
		l.of = map[cfs.Ino]loss{}
	}
	l.of[i] = now
}

// NamesLost returns the error of a change to an inode's name or entries that was lost since a time,
// even if it has been reported. An fsync of a descriptor that was open then must fail. After very
// many losses it may report one that did not affect the inode.
func (c *Client) NamesLost(i cfs.Ino, since time.Time) error {
	l := &c.writeBehind.lostNames
	l.mu.Lock()
	defer l.mu.Unlock()
	last, ok := l.of[i]
	if !ok {
		last = l.rest
	}
	return last.since(since)
}
