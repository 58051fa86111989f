package query

import (
	"context"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxUserQueries bounds the running and waiting queries of one user: those of a few dashboards.
	maxUserQueries = 16
	// maxQueries bounds those of all users. Each one keeps a snapshot of the index alive.
	maxQueries = 4 * maxUserQueries
)

// slots limits the queries that run at once. A user other than 0 holds at most one slot, so that
// one user's slow queries cannot block everyone else.
type slots struct {
	running chan struct{}

	mu      sync.Mutex
	queries int
	users   map[uint32]*userSlots
}

type userSlots struct {
	running chan struct{}
	queries int
}

func newSlots(n int) *slots {
	return &slots{running: make(chan struct{}, n), users: map[uint32]*userSlots{}}
}

// acquire waits for a slot, and returns the function that frees it.
func (s *slots) acquire(ctx context.Context, uid uint32) (release func(), err error) {
	u, err := s.join(uid)
	if err != nil {
		return nil, err
	}
	var held []chan struct{}
	release = func() {
		for _, slot := range held {
			<-slot
		}
		s.leave(uid)
	}
	for _, slot := range []chan struct{}{u.running, s.running} {
		select {
		case slot <- struct{}{}:
			held = append(held, slot)
		case <-ctx.Done():
			release()
			return nil, cfs.E("", cfs.ContextKind(ctx.Err()), context.Cause(ctx))
		}
	}
	return release, nil
}

func (s *slots) join(uid uint32) (*userSlots, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.users[uid]
	if u == nil && uid == 0 {
		u = &userSlots{running: make(chan struct{}, cap(s.running))}
	} else if u == nil {
		u = &userSlots{running: make(chan struct{}, 1)}
	}
	if u.queries >= maxUserQueries || s.queries >= maxQueries && uid != 0 {
		return nil, cfs.Errorf("", cfs.Overloaded, "too many queries are waiting: try again later")
	}
	s.users[uid] = u
	u.queries++
	s.queries++
	return u, nil
}

func (s *slots) leave(uid uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queries--
	if s.users[uid].queries--; s.users[uid].queries == 0 {
		delete(s.users, uid)
	}
}
