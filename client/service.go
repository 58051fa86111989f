package client

import (
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/commitqueue"
	"github.com/claudefs/claudefs/client/internal/session"
	"github.com/claudefs/claudefs/internal/expiry"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/wire"
)

// Service is a service that the client has taken; see [cfs.ServiceStep].
type Service struct {
	c       *Client
	name    string
	session *session.Session
}

// CheckService returns an error if the client would not be allowed to take a service.
func (c *Client) CheckService(ctx context.Context, name string) error {
	if err := cfs.CheckServiceName(name); err != nil {
		return err
	}
	if err := c.RequireLevel(ctx, cfs.LevelContainment); err != nil {
		return cfs.E("service "+name, cfs.KindOf(err), err)
	}
	_, err := c.query(ctx, &cfs.Query{Kind: cfs.QueryService, Name: name, Limit: 1})
	if refusal, ok := errors.AsType[*wire.RemoteError](err); ok && refusal.Kind == cfs.Permission {
		return cfs.E("", cfs.Permission, refusal) // The leader's address does not matter.
	}
	return err
}

// TakeService makes the client the holder of a service, and fences the previous holder. ReclaimLock
// then takes over the locks of the service's earlier sessions. If from is not 0, TakeService
// returns cfs.Conflict unless that session was the last holder.
//
// Whatever the result, the client's current session is its last. A new one would let the calls of a
// fenced client take effect.
func (c *Client) TakeService(ctx context.Context, name string, from cfs.SessionID) (*Service, error) {
	if err := c.CheckService(ctx, name); err != nil {
		return nil, err
	}
	s, err := c.sessions.MakeFinal(ctx)
	if err != nil {
		return nil, err
	}
	// A late command would fence a gateway that was promoted after this one.
	op := ops.Service{Name: name, Step: cfs.ServiceTake, LastHolder: from}.Op()
	switch _, err := c.do(expiry.Enforce(ctx), cfs.Cred{}, op); cfs.KindOf(err) {
	case cfs.KindOK:
		return &Service{c: c, name: name, session: s}, nil
	case cfs.Conflict:
		return nil, cfs.Errorf("take service "+name, cfs.Conflict, "another gateway has taken it")
	case cfs.NoSpace:
		return nil, cfs.Errorf("take service "+name, cfs.NoSpace, "the cluster has %d services already, or its metadata disks are full", cfs.MaxServices)
	default:
		return nil, err
	}
}

// Lost returns a channel that is closed when the client has learned that its session has ended,
// because it has expired or another client has taken the service. The caller then closes the
// client.
func (s *Service) Lost() <-chan struct{} { return s.c.sessions.FinalEnded() }

// Records returns the service's records in order.
func (s *Service) Records(ctx context.Context) (records []string, _ error) {
	for q := (&cfs.Query{Kind: cfs.QueryService, Name: s.name}); ; q.Names = records[len(records)-1:] {
		a, err := s.c.query(ctx, q)
		if err != nil {
			return nil, err
		}
		records = append(records, a.Names...)
		if !a.More || len(a.Names) == 0 || len(records) > cfs.MaxServiceRecords {
			return records, nil
		}
	}
}

// Update adds records, and then removes others. Each has the form of a file's name. A large update
// is not atomic.
func (s *Service) Update(ctx context.Context, add, remove []string) error {
	var steps []cfs.Op
	for _, record := range add {
		steps = append(steps, ops.Service{Name: s.name, Step: cfs.ServiceAdd, Record: record}.Op())
	}
	for _, record := range remove {
		steps = append(steps, ops.Service{Name: s.name, Step: cfs.ServiceRemove, Record: record}.Op())
	}
	for batch := range slices.Chunk(steps, commitqueue.MaxOps) {
		if err := s.c.submit(ctx, s.session, batch...); err != nil {
			return err
		}
	}
	return nil
}
