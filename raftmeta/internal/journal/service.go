package journal

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

const (
	// maxWait bounds how long a reader waits for a change.
	maxWait = 30 * time.Second
	// maxReaders bounds the waiting readers. Others get a response at once.
	maxReaders = 64
)

// Leader is what a waiting reader needs of the node.
type Leader interface {
	// Query executes a linearizable query.
	Query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error)
	// Applied returns a channel that is closed when the next log entry has been applied.
	Applied() <-chan struct{}
	// TermEnded returns a channel that is closed when the leadership ends, or nil on a follower.
	TermEnded() <-chan struct{}
	// NotLeader returns the error that sends a request to the current leader.
	NotLeader(op string) error
}

// Service serves the journal. It is safe for concurrent use.
type Service struct {
	log     control.Log
	leader  Leader
	readers atomic.Int32 // calls of Read in progress
}

// New returns a service that lasts as long as its node.
func New(log control.Log, leader Leader) *Service { return &Service{log: log, leader: leader} }

// Read answers cfs.QueryJournal. If there is no change yet, it waits up to q.WaitMS for one.
func (s *Service) Read(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	wait := min(time.Duration(q.WaitMS)*time.Millisecond, maxWait)
	if s.readers.Add(1) > maxReaders {
		wait = 0
	}
	defer s.readers.Add(-1)
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		applied := s.leader.Applied()
		a, err := s.leader.Query(ctx, q)
		if err != nil {
			return nil, err
		}
		if a.Kind == cfs.Stale {
			return nil, cfs.Errorf("", cfs.Stale, "the requested changes were dropped: the journal starts at index %d", a.Next.Off)
		}
		if a.Kind != cfs.KindOK || len(a.Changes) > 0 || wait == 0 {
			return a, nil
		}
		ended := s.leader.TermEnded()
		if ended == nil {
			return nil, s.leader.NotLeader("journal")
		}
		select {
		case <-applied:
		case <-timer.C:
			return a, nil
		case <-ended:
			return nil, s.leader.NotLeader("journal")
		case <-ctx.Done():
			return nil, cfs.E("journal", cfs.ContextKind(ctx.Err()), ctx.Err())
		}
	}
}

// AddConsumer executes wire.VerbConsumerAdd and describes the result.
func (s *Service) AddConsumer(ctx context.Context, name string) (string, error) {
	const op = "journal add"
	if name == "" || len(name) > cfs.MaxName {
		return "", cfs.Errorf("", cfs.Invalid, "the consumer name has %d bytes, want 1 to %d", len(name), cfs.MaxName)
	}
	find := func() (*cfs.Consumer, error) {
		a, err := s.leader.Query(ctx, &cfs.Query{Kind: cfs.QueryConsumers})
		if err != nil {
			return nil, err
		}
		for i := range a.Consumers {
			if a.Consumers[i].Name == name {
				return &a.Consumers[i], nil
			}
		}
		return nil, nil
	}
	if c, err := find(); err != nil || c != nil {
		switch {
		case err != nil:
		case c.Lost:
			err = cfs.Errorf("", cfs.Exists, "consumer %q already exists and has lost changes: remove it first", name)
		default:
			err = cfs.Errorf("", cfs.Exists, "consumer %q already exists, at index %d", name, c.Index)
		}
		return "", err
	}
	if err := control.CommitAs(ctx, s.log, op, cfs.Op{Kind: cfs.OpSetConsumer, Name: name}); err != nil {
		return "", err
	}
	c, err := find()
	if err != nil {
		return "", err
	}
	if c == nil {
		return "", cfs.Errorf("", cfs.NotFound, "consumer %q was removed while it was being added", name)
	}
	return fmt.Sprintf("added consumer %q at index %d", name, c.Index), nil
}

// RemoveConsumer executes wire.VerbConsumerRemove and describes the result.
func (s *Service) RemoveConsumer(ctx context.Context, name string) (string, error) {
	err := control.CommitAs(ctx, s.log, "journal remove "+name, cfs.Op{Kind: cfs.OpDropConsumer, Name: name})
	return fmt.Sprintf("removed consumer %q", name), err
}
