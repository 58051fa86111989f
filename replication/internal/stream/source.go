package stream

import (
	"bytes"
	"context"
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

const (
	// barrierEvery is how often a site with tombstones sends a barrier.
	barrierEvery = 10 * time.Second
	// scanPage is the number of inodes that one verbScan returns, and of tombstones besides.
	scanPage = 512
	// conflictPage is the number of conflicts that one verbConflicts returns.
	conflictPage = 1024
	// maxReads bounds the verbRead requests that are served at a time, each of which holds its bytes.
	maxReads = 32
)

// Source answers the requests of the other site's Applier.
type Source struct {
	site
	reads    chan struct{}
	scanPage int
	damaged  unreadable

	mu            sync.Mutex
	subscriptions []*subscription // oldest first
	pinned        *pinnedFile
}

// NewSource returns the source of a site.
func NewSource(cfg Config) *Source {
	return &Source{site: newSite(cfg), reads: make(chan struct{}, maxReads), scanPage: scanPage}
}

// Run sends the barriers that let both sites collect their tombstones, until ctx ends or a command
// fails.
func (s *Source) Run(ctx context.Context) error {
	for last := uint64(0); ; {
		if ctxtime.Sleep(ctx, barrierEvery) != nil {
			return canceled(ctx)
		}
		var status repl.Status
		err := s.view(func(r fsm.Replica) error {
			status = r.Status()
			return nil
		})
		// The peer must have passed the last barrier, or they would pile up while it is away.
		if err == nil && status.Tombstones > 0 && !status.Outbox.Stopped && status.Outbox.First >= last {
			last = status.Outbox.Next + 1
			err = s.control(ctx, repl.Control{Barrier: true})
		}
		if err != nil {
			return err
		}
	}
}

func (s *Source) control(ctx context.Context, c repl.Control) error {
	reply, err := s.Cluster.Submit(ctx, []cfs.Op{s.controlOp(c)})
	if err == nil && reply.Kind != cfs.KindOK {
		err = cfs.E("update the outbox", reply.Kind, nil)
	}
	return err
}

// Serve answers a request. It is safe for concurrent use. It returns an error only if ctx ends, and
// encodes any other in the response.
func (s *Source) Serve(ctx context.Context, b []byte) ([]byte, error) {
	var req request
	resp := &response{}
	err := repl.Decode(b, &req)
	if err == nil {
		err = s.serve(ctx, &req, resp)
	}
	if err == nil && req.withOrigins {
		err = s.addOrigins(resp)
	}
	if ctx.Err() != nil {
		return nil, canceled(ctx)
	}
	if err != nil {
		resp = &response{kind: cfs.KindOf(err), text: err.Error()}
	}
	if b = resp.data; b == nil {
		b = repl.Encode(resp)
	}
	return b, nil
}

func (s *Source) serve(ctx context.Context, req *request, resp *response) error {
	if req.pairing != s.Pairing {
		return cfs.Errorf("", cfs.NoLease, "the request belongs to another pairing")
	}
	if req.verb == verbBegin || req.verb == verbDescribe {
		if err := s.awaitMirror(ctx); err != nil {
			return err
		}
	}
	switch req.verb {
	case verbOrigins:
		return nil
	case verbStatus:
		return s.status(resp)
	case verbPull:
		return s.pull(ctx, req, resp)
	case verbAck:
		return s.acknowledge(ctx, req)
	case verbBegin:
		if err := s.control(ctx, repl.Control{Start: true}); err != nil {
			return err
		}
		return s.status(resp)
	case verbScan:
		return s.scan(req, resp)
	case verbDescribe:
		return s.describe(ctx, req, resp)
	case verbExtents:
		return s.extents(req, resp)
	case verbRead:
		return s.read(ctx, req, resp)
	case verbUnpin:
		s.setPinned(nil)
		return s.control(ctx, repl.Control{Unpin: true})
	case verbConflicts:
		return s.view(func(r fsm.Replica) error {
			resp.conflicts = r.Conflicts(req.last, conflictPage)
			return nil
		})
	}
	return cfs.Errorf("", cfs.Unsupported, "unknown request %d: upgrade this site", req.verb)
}

// awaitMirror waits while the site is mirroring, because its inodes must not reach the peer.
func (s *Source) awaitMirror(ctx context.Context) error {
	for {
		var mirroring bool
		err := s.view(func(r fsm.Replica) error {
			mirroring = r.Condition().Has(repl.Mirroring)
			return nil
		})
		if err != nil || !mirroring {
			return err
		}
		if err := s.pause(ctx, busyPause); err != nil {
			return err
		}
	}
}

func (s *Source) status(resp *response) error {
	return s.view(func(r fsm.Replica) error {
		resp.status = new(r.Status())
		return nil
	})
}

func (s *Source) acknowledge(ctx context.Context, req *request) error {
	var news bool
	err := s.view(func(r fsm.Replica) error {
		o := r.Outbox()
		news = o.Stream == req.stream && o.First < req.position
		return nil
	})
	if err != nil || !news {
		return err
	}
	return s.control(ctx, repl.Control{Acked: req.position})
}

// errBehind is the error of a server that has not applied what the peer already has from this site.
// It is no longer the leader.
func errBehind() error {
	return cfs.Errorf("", cfs.NotLeader, "this server's state is older than the request")
}

func (s *Source) scan(req *request, resp *response) error {
	return s.view(func(r fsm.Replica) error {
		if resp.gap = r.Outbox().Stream != req.stream; resp.gap {
			return nil
		}
		if r.Applied() < req.position {
			return errBehind()
		}
		var passed int
		resp.inos, passed, resp.next = r.Changed(req.ino, req.index, s.scanPage)
		resp.passed = uint64(passed)
		return nil
	})
}

func (s *Source) read(ctx context.Context, req *request, resp *response) error {
	notStripe := func(x cfs.Extent) bool { return x.Kind != cfs.ExtentStripe }
	if len(req.extents) > maxReadExtents || !repl.ValidExtents(req.extents) || slices.ContainsFunc(req.extents, notStripe) || dataBytes(req.extents) > client.MaxPut {
		return cfs.Errorf("", cfs.BadRequest, "invalid extents in a read request")
	}
	select {
	case s.reads <- struct{}{}:
		defer func() { <-s.reads }()
	case <-ctx.Done():
		return canceled(ctx)
	}
	b := make([]byte, 1+dataBytes(req.extents))
	b[0] = dataMark
	read := func(ctx context.Context) error { return s.Cluster.Read(ctx, req.extents, b[1:]) }
	if err := s.damaged.read(ctx, req.extents, s.Now(), read); err != nil {
		return err
	}
	if len(req.hash) > 0 {
		if sum := sha256.Sum256(b[1:]); bytes.Equal(sum[:], req.hash) {
			return nil
		}
	}
	resp.data = b
	return nil
}

// dataBytes returns the bytes that extents have inline or in stripes.
func dataBytes(xs []cfs.Extent) (n uint64) {
	for i := range xs {
		if xs[i].Kind == cfs.ExtentStripe || xs[i].Kind == cfs.ExtentInline {
			n += xs[i].Len
		}
	}
	return n
}
