package store

import (
	"context"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
)

func TestAuthorizePutQueriesOncePerSession(t *testing.T) {
	const bound, unbound = 5, 6
	queries := 0
	var leaderErr error
	s := New(Config{Ask: func(_ context.Context, q *cfs.Query) (*cfs.Answer, error) {
		queries++
		info := cfs.SessionInfo{ID: q.Session + 1}
		if info.ID == bound {
			info.Key = "a"
		}
		return &cfs.Answer{Sessions: []cfs.SessionInfo{info}}, leaderErr
	}})
	for i, step := range []struct {
		key       string
		session   cfs.SessionID
		leaderErr error
		want      cfs.Kind
		queries   int
	}{
		{"a", bound, cfs.Denied, cfs.Unavailable, 1}, // The leader refuses this node, not the client.
		{"b", bound, nil, cfs.Denied, 1},
		{"a", bound, nil, cfs.KindOK, 0},
		{"a", bound, cfs.Timeout, cfs.KindOK, 0},
		{"b", unbound, nil, cfs.KindOK, 1},
		{"b", unbound, nil, cfs.KindOK, 0},
		{"a", unbound, nil, cfs.Denied, 1},
	} {
		queries, leaderErr = 0, step.leaderErr
		peer := &wire.Peer{Role: cfs.RoleClient, Key: step.key}
		store, err := s.authorizePut(t.Context(), peer, cfs.StripeID{Session: step.session, Counter: 1})
		if cfs.KindOf(err) != step.want || err == nil && !store || queries != step.queries {
			t.Errorf("step %d: store %v, %v after %d queries; want %v after %d", i, store, err, queries, step.want, step.queries)
		}
	}
}
