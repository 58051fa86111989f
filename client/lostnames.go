package client

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// maxLostNames bounds the inodes of which it is remembered singly that a change of names was lost.
const maxLostNames = 1 << 14

// loss is when something was lost, and why.
type loss struct {
	at  time.Time
	err error
}

// since is its error, unless it was before t.
func (l loss) since(t time.Time) error {
	if l.at.Before(t) {
		return nil
	}
	return l.err
}

// lostNames has the last loss of each inode, whether or not the client knows the inode otherwise.
type lostNames struct {
	mu   sync.Mutex
	of   map[cfs.Ino]loss
	rest loss // stands for all that there was no room for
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

// NamesLost is why a change of an inode's name, or of the names in it, was given up since a time, whoever has been told: what
// a descriptor that has been open since then owes its fsync. After very many losses it errs towards reporting one.
func (c *Client) NamesLost(i cfs.Ino, since time.Time) error {
	l := &c.lostNames
	l.mu.Lock()
	defer l.mu.Unlock()
	last, ok := l.of[i]
	if !ok {
		last = l.rest
	}
	return last.since(since)
}
