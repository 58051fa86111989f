// Package census is the leader's service that finds out what holds the cluster's space.
//
// A census reads the whole stripe table, so it runs in the background, in pages that are charged
// to the scan budget. It starts only on request, and later requests share its result:
//
//	s := census.New(log, cfg)
//	go s.Run(ctx)
//	reply, err := s.Serve(ctx, request)
package census

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// A result stays current for restFactor times as long as its census took, and at least for
	// minRest. Polling therefore costs a large cluster a tenth of what continuous scans would.
	restFactor = 10
	minRest    = time.Second
	// awaitedFor is how long after the start of a census requests wait for it. It is below the time
	// that a server allows for a request that it forwards.
	awaitedFor = 300 * time.Millisecond
	// maxSets bounds the directories with snapshots that a reply lists.
	maxSets = 8
)

// Config configures a Service.
type Config struct {
	// Applied returns the index of the last applied log entry.
	Applied func() uint64
	// Charge records the cost of a page, and returns the pause before the next.
	Charge func(progress cfs.Scan, cost time.Duration) time.Duration
	// Now dates a result.
	Now func() time.Time
}

// Service takes one census at a time, during one term. It is safe for concurrent use.
type Service struct {
	log     control.Log
	cfg     Config
	started chan *run // buffers the one run that has not ended

	mu       sync.Mutex
	running  *run
	progress cfs.Scan // of running
	last     *wirepb.Census
	err      error     // of the last run
	expires  time.Time // of last and err
}

type run struct {
	began time.Time
	done  chan struct{}
}

// New returns a service. The caller starts Run.
func New(log control.Log, cfg Config) *Service {
	return &Service{log: log, cfg: cfg, started: make(chan *run, 1)}
}

// Serve returns the last result, which may be outdated or missing while a census is running.
func (s *Service) Serve(ctx context.Context, req *wirepb.Space) (*wirepb.SpaceReply, error) {
	if r := s.refresh(req.MinIndex); r != nil {
		select {
		case <-r.done:
		case <-time.After(awaitedFor - time.Since(r.began)):
		case <-ctx.Done():
			return nil, cfs.E("count the space", cfs.ContextKind(ctx.Err()), ctx.Err())
		}
	}
	deleting, err := control.Read(s.log, fsm.Deleting)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err = cmp.Or(err, s.err); err != nil {
		return nil, cfs.E("count the space", cfs.KindOf(err), err)
	}
	return &wirepb.SpaceReply{Census: s.last, Done: s.progress.Done, Total: s.progress.Total, Deleting: deleting}, nil
}

// refresh starts a census if the last result is outdated. It returns the running one, or nil.
func (s *Service) refresh(minIndex uint64) *run {
	s.mu.Lock()
	defer s.mu.Unlock()
	expired := !time.Now().Before(s.expires)
	changed := s.last == nil || s.last.Index < s.cfg.Applied()
	if s.running == nil && changed && (expired || s.err == nil && s.last.GetIndex() < minIndex) {
		s.running, s.progress, s.err = &run{began: time.Now(), done: make(chan struct{})}, cfs.Scan{Total: 1}, nil
		s.started <- s.running
	}
	return s.running
}

// Run takes the censuses that Serve starts, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-s.started:
			result, err := s.count(ctx)
			s.mu.Lock()
			s.running, s.progress, s.last, s.err = nil, cfs.Scan{}, result, err
			s.expires = time.Now().Add(max(minRest, restFactor*time.Since(r.began)))
			s.mu.Unlock()
			close(r.done)
		}
	}
}

func (s *Service) count(ctx context.Context) (*wirepb.Census, error) {
	for c, date := fsm.NewCensus(), s.cfg.Now(); ; {
		began := time.Now()
		result, err := control.Read(s.log, c.Step)
		progress := cfs.Scan{Kind: cfs.ScanSpace}
		if result == nil && err == nil {
			progress.Done, progress.Total = c.Progress()
		}
		pause := s.cfg.Charge(progress, time.Since(began))
		switch {
		case err != nil:
			return nil, err
		case result != nil:
			return toPB(result, date), nil
		}
		s.mu.Lock()
		s.progress = progress
		s.mu.Unlock()
		if ctxtime.Sleep(ctx, pause); ctx.Err() != nil {
			return nil, cfs.E("", cfs.Canceled, ctx.Err())
		}
	}
}

func toPB(h *fsm.Holdings, began time.Time) *wirepb.Census {
	holding := func(h fsm.Holding) *wirepb.Holding { return &wirepb.Holding{Bytes: h.Bytes, Freed: h.Freed} }
	c := &wirepb.Census{
		Index: h.Index, BeganNs: began.UnixNano(), Estimated: h.Estimated, Files: h.Files, Parity: h.Parity,
		Open: holding(h.Open), Snapshots: holding(h.Snapshots), Outbox: holding(h.Outbox),
		Pending: holding(h.Pending), Backups: holding(h.Backups), Dead: holding(h.Dead),
	}
	for _, set := range h.Sets[:min(len(h.Sets), maxSets)] {
		c.Sets = append(c.Sets, &wirepb.SnapshotHolding{Dir: uint64(set.Dir), Safety: set.Safety, Holding: holding(set.Holding)})
	}
	return c
}
