package client

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
)

// inosPerGrant is the size of a request for inode numbers. The next is sent when half are used.
const inosPerGrant = 4096

// inoRange is a range [first, end) of inode numbers that a session may use.
type inoRange struct {
	sess       *session.Session
	first, end cfs.Ino
}

// fetchInos requests inode numbers for queued creates.
func (c *Client) fetchInos() inoRange {
	s := c.sessions.Current()
	res, _, err := c.doIn(c.ctx, s, cfs.Cred{}, []cfs.Op{{Kind: cfs.OpGrantInos, Dir: cfs.RootIno, Index: inosPerGrant}})
	if err == nil {
		return inoRange{s, res[0].Attr.Ino, res[0].Attr.Ino + inosPerGrant}
	}
	if c.ctx.Err() == nil {
		c.log.Debug("failed to preallocate inode numbers", "err", err)
	}
	return inoRange{}
}

// peekIno returns the next inode number of a session, or 0. It requests more if few are left.
func (q *namespaceQueue) peekIno(s *session.Session) cfs.Ino {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.inos) > 0 && (q.inos[0].sess != s || q.inos[0].first == q.inos[0].end) {
		q.inos = q.inos[1:]
	}
	left := 0
	for _, r := range q.inos {
		left += int(r.end - r.first)
	}
	if left < inosPerGrant/2 && !q.refilling {
		q.refilling = true
		q.spawn(q.refillInos)
	}
	if left == 0 {
		return 0
	}
	return q.inos[0].first
}

func (q *namespaceQueue) refillInos() {
	r := q.fetchInos()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.refilling = false; r.first < r.end {
		q.inos = append(q.inos, r)
	}
	close(q.changed)
	q.changed = make(chan struct{})
}

// useIno consumes the number that peekIno has returned.
func (q *namespaceQueue) useIno(i cfs.Ino) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.inos) > 0 && q.inos[0].first == i {
		q.inos[0].first++
	}
}

// fetching reports whether a request for inode numbers is in flight.
func (q *namespaceQueue) fetching() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.refilling
}

// mayCreateLocked reports whether the queue has room, and no request for inode numbers has to be
// waited for.
func (q *namespaceQueue) mayCreateLocked() bool {
	left := slices.ContainsFunc(q.inos, func(r inoRange) bool { return r.first < r.end })
	return len(q.ops) < maxQueued && (left || !q.refilling)
}
