package lease

import (
	"cmp"
	"container/heap"
	"slices"
	"time"
)

func byID(a, b *session) int { return cmp.Compare(a.id, b.id) }

// sessionSet is a set of sessions, sorted by ID so that the table is deterministic.
type sessionSet []*session

func (set sessionSet) has(s *session) bool {
	_, found := slices.BinarySearchFunc(set, s, byID)
	return found
}

// put adds s if member is set, and removes it otherwise.
func (set *sessionSet) put(s *session, member bool) {
	switch at, found := slices.BinarySearchFunc(*set, s, byID); {
	case member && !found:
		*set = slices.Insert(*set, at, s)
	case !member && found:
		*set = slices.Delete(*set, at, at+1)
	}
}

// expiryQueue is a heap of sessions by expiry.at.
type expiryQueue []*session

// expiry is the place of a session in an expiryQueue.
type expiry struct {
	index int
	at    time.Duration // the session's deadline, which may have been extended since
}

func (q expiryQueue) Len() int           { return len(q) }
func (q expiryQueue) Less(i, j int) bool { return q[i].expiry.at < q[j].expiry.at }

func (q expiryQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].expiry.index, q[j].expiry.index = i, j
}

func (q *expiryQueue) Push(x any) {
	s := x.(*session)
	s.expiry = expiry{len(*q), s.deadline}
	*q = append(*q, s)
}

func (q *expiryQueue) Pop() any {
	last := len(*q) - 1
	s := (*q)[last]
	(*q)[last], *q = nil, (*q)[:last]
	return s
}

func (q expiryQueue) has(s *session) bool { return s.expiry.index < len(q) && q[s.expiry.index] == s }

// first returns the session whose leases expire first, or nil.
func (q *expiryQueue) first(now time.Duration) *session {
	for len(*q) > 0 {
		s := (*q)[0]
		if s.expired(now); s.expiry.at == s.deadline {
			return s
		}
		s.expiry.at = s.deadline
		heap.Fix(q, 0)
	}
	return nil
}
