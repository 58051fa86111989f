package raftmeta

import (
	"context"
	"time"
)

// idleRecallWait bounds how long a listing waits for other sessions to return idle exclusive
// leases. It is below the time after which a client tries another server.
const idleRecallWait = time.Second

// recallIdle asks the holders of exclusive leases on the listed inodes to return those that they do
// not have open, all at once. The listing lacks the attributes of inodes whose leases remain.
func (s *asked) recallIdle(ctx context.Context) error {
	l := s.l
	l.mu.Lock()
	for _, o := range s.listedOwned {
		l.t.RecallIdle(&s.wait, o.owner, o.ino, l.now())
	}
	l.mu.Unlock()
	bounded, cancel := context.WithTimeout(ctx, idleRecallWait)
	defer cancel()
	err := l.wait(bounded, s.q.Session, &s.wait, func() bool { return !s.wait.Waiting() })
	if err != nil && (ctx.Err() != nil || bounded.Err() == nil) {
		return err
	}
	l.cancel(&s.wait)
	return nil
}
