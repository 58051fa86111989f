package journal

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
)

// idleLeader is a leader that applies no entries while a reader waits.
type idleLeader struct {
	log   control.Log
	ended chan struct{}
}

func (l idleLeader) Query(_ context.Context, q *cfs.Query) (*cfs.Answer, error) {
	return control.Query(l.log, q)
}
func (l idleLeader) Applied() <-chan struct{}   { return nil }
func (l idleLeader) TermEnded() <-chan struct{} { return l.ended }
func (l idleLeader) NotLeader(op string) error  { return cfs.E(op, cfs.NotLeader, nil) }

func TestWaitingReadersAreBounded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		leader := idleLeader{controltest.New(t), make(chan struct{})}
		s := New(leader.log, leader)
		if _, err := s.AddConsumer(t.Context(), "c"); err != nil {
			t.Fatal(err)
		}
		results := make(chan error, maxReaders+1)
		for range cap(results) {
			go func() {
				_, err := s.Read(t.Context(), &cfs.Query{Kind: cfs.QueryJournal, Index: 100, WaitMS: 1000})
				results <- err
			}()
		}
		synctest.Wait()
		if n := len(results); n != 1 || <-results != nil {
			t.Fatalf("%d readers returned at once, want one without an error", n)
		}
		close(leader.ended)
		for range maxReaders {
			if err := <-results; !errors.Is(err, cfs.NotLeader) {
				t.Errorf("Read = %v at the end of the term", err)
			}
		}
	})
}
