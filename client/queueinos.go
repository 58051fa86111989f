package client

import (
	"context"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/ctxsync"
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

// inoPool has the inode numbers for queued creates.
type inoPool struct {
	spawn func(func())
	fetch func() inoRange // returns an empty range if it fails

	mu      sync.Mutex // no other lock is taken under it
	ranges  []inoRange
	fetched chan struct{} // closed when the request in flight ends; nil if there is none
}

// peek returns the next inode number of a session, or 0. It requests more if few are left.
func (p *inoPool) peek(s *session.Session) cfs.Ino {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ranges = slices.DeleteFunc(p.ranges, func(r inoRange) bool { return r.sess != s || r.first == r.end })
	left := 0
	for _, r := range p.ranges {
		left += int(r.end - r.first)
	}
	if left < inosPerGrant/2 && p.fetched == nil {
		p.fetched = make(chan struct{})
		p.spawn(p.refill)
	}
	if left == 0 {
		return 0
	}
	return p.ranges[0].first
}

func (p *inoPool) refill() {
	r := p.fetch()
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.first < r.end {
		p.ranges = append(p.ranges, r)
	}
	close(p.fetched)
	p.fetched = nil
}

// use consumes the number that peek has returned.
func (p *inoPool) use(i cfs.Ino) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.ranges) > 0 && p.ranges[0].first == i {
		p.ranges[0].first++
	}
}

// isFetching reports whether a request is in flight.
func (p *inoPool) isFetching() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fetched != nil
}

// wait waits for the request in flight if no number is left.
func (p *inoPool) wait(ctx context.Context) error {
	p.mu.Lock()
	fetched, left := p.fetched, slices.ContainsFunc(p.ranges, func(r inoRange) bool { return r.first < r.end })
	p.mu.Unlock()
	if left || fetched == nil {
		return nil
	}
	select {
	case <-fetched:
		return nil
	case <-ctx.Done():
		return ctxsync.Error(ctx, "create")
	}
}
