package topology

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Config configures a Service.
type Config struct {
	NodeID cfs.NodeID
	Pool   *wire.Pool // for querying the versions of other servers
	Logger *slog.Logger
	Now    func() time.Time // the wall clock, for the end of maintenance

	NodeTimeout   time.Duration // of silence until a node is down
	OutAfter      time.Duration // from down to out, for a device
	JobInterval   time.Duration // between updates of a job's progress
	RaftHeartbeat time.Duration // between Raft's heartbeats

	// Wake starts the next round of the control loop early.
	Wake func()
	// Applied returns the index of the last command that views include.
	Applied func() uint64
	// Unreachable returns the sets of nodes that some client cannot reach.
	Unreachable func() [][]cfs.NodeID
	// FirstDataKey returns the operations that encrypt a new cluster at a feature level, if any.
	FirstDataKey func(cfs.Level) []cfs.Op
}

// Service maintains the cluster's topology during one term. All its times are monotonic.
type Service struct {
	log  control.Log
	raft Raft
	cfg  Config

	mu             sync.Mutex
	listeningSince time.Time // start of the term or end of the last stall
	heartbeats     map[cfs.NodeID]*heartbeat
	outages        []*wirepb.Outage

	reports    atomic.Uint64 // counts the heartbeats whose devices or backfills had changed
	hadSpace   atomic.Bool   // the last result of liveness.hasSpace
	usageCache usageCache

	// Only the control loop uses these.
	started    bool // startupOver has returned true
	schedule   planSchedule
	downSince  map[cfs.DeviceID]time.Time
	progressAt map[cfs.DeviceID]time.Time // last update of each job's progress
}

// New returns a service whose timeouts all start now.
func New(log control.Log, raft Raft, cfg Config) *Service {
	return &Service{
		log: log, raft: raft, cfg: cfg, listeningSince: time.Now(),
		heartbeats: map[cfs.NodeID]*heartbeat{},
		downSince:  map[cfs.DeviceID]time.Time{},
		progressAt: map[cfs.DeviceID]time.Time{},
	}
}

// DiscountStall restarts the nodes' timeouts after the leader has stalled, and subtracts the stall
// from the time that devices have been down.
func (s *Service) DiscountStall(stall time.Duration) {
	for id, since := range s.downSince {
		s.downSince[id] = since.Add(stall)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listeningSince = time.Now()
}
