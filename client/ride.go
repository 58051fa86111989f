package client

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
)

// carried is how the commit of a file ended that went with names.
type carried struct {
	res []cfs.Result
	err error
}

// ride adds a commit to the queue that has pending operations on its inode, so that one command
// creates a file and writes it. ok is false if none is pending. A commit that no caller waits for
// rides only at a site that replicates, where each command also costs one at the other site.
func (c *Client) ride(ctx context.Context, n *inode, w *work) (res []cfs.Result, ok bool, err error) {
	b := &c.behind
	if w.surrender || b.left.Load() == 0 || w.lazy && !c.maps.Current().Settings.Replicated {
		return nil, false, nil
	}
	done := make(chan carried, 1)
	p := &pending{sess: w.sess, op: w.ops[0], more: w.ops[1:], done: done, on: []pendingOn{{ino: n.ino, n: n}}}
	n.mu.Lock()
	ok = n.own == ownHeld && n.ownSess == w.sess && b.credOf(p) && c.push(p, func() bool { n.naming.queued++; return true })
	awaited := !w.lazy || n.waiting > 0
	if !awaited {
		n.naming.riding = p.num
	}
	n.mu.Unlock()
	if !ok {
		return nil, false, nil
	}
	c.stats.commits.Add(1)
	defer optrace.From(ctx).Since(optrace.Names, time.Now())
	if awaited {
		b.expedite(p.num)
	}
	r := <-done // the client's end ends the commands
	return r.res, true, r.err
}

// credOf has p go on behalf of who has changed its inode's names last; false where nothing of that is pending.
func (b *behind) credOf(p *pending) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	num := b.last[p.on[0].ino].any
	if num == 0 {
		return false
	}
	p.cred = b.queue[len(b.queue)-1-int(b.next-num)].cred // numbers are in sequence
	return true
}

// at is which of the pending operations has the one of a number among all of their operations.
func at(batch []*pending, op int) int {
	for i, p := range batch {
		if op -= 1 + len(p.more); op < 0 {
			return i
		}
	}
	return 0
}
