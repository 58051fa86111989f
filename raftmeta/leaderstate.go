package raftmeta

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/internal/backups"
	"github.com/claudefs/claudefs/raftmeta/internal/census"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/deletefeed"
	"github.com/claudefs/claudefs/raftmeta/internal/nameindex"
	"github.com/claudefs/claudefs/raftmeta/internal/purgelog"
	"github.com/claudefs/claudefs/raftmeta/internal/restripequeue"
	"github.com/claudefs/claudefs/raftmeta/internal/scanbudget"
	"github.com/claudefs/claudefs/raftmeta/internal/tenants"
	"github.com/claudefs/claudefs/raftmeta/internal/timekeeper"
	"github.com/claudefs/claudefs/raftmeta/internal/topology"
	"github.com/claudefs/claudefs/raftmeta/internal/usetrack"
	"github.com/claudefs/claudefs/raftmeta/internal/volumes"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// leaderHost is what leaderState needs of its node.
type leaderHost interface {
	control.Log
	// NotLeader returns the error that sends a request to the current leader.
	NotLeader(op string) error
	// awaitRound is Node.awaitRound.
	awaitRound(ctx context.Context, op string, unordered bool) error
	// diskPressure reports whether this node's metadata disk is nearly full, and whether a commit
	// needs a voter whose disk is full.
	diskPressure() (low, full bool)
}

// leaderState is the soft state and the services of one term. It is created when the leader has
// applied the entries of all earlier terms, and discarded when the leadership ends. Each part has
// its own lock.
type leaderState struct {
	host   leaderHost
	cfg    *Config
	clock  *clustertime.Clock
	ended  <-chan struct{}
	cancel context.CancelFunc

	loop     *control.Loop
	topology *topology.Service
	dataKeys *auth.DataKeys
	volumes  *volumes.Service
	backups  *backups.Service
	census   *census.Service
	tenants  *tenants.Service
	purges   *purgelog.Recorder

	sessions sessionKeeper
	keys     *auth.SessionKeys
	leases   *leases
	restripe *restripequeue.Queue
	waits    *lockWaits
	ledger   *ledger
	gateways gatewayTable
	names    *nameindex.Index
	meter    *spaceMeter
	feed     *deletefeed.Router
	scans    scanbudget.Budget
	atimes   atimeFilter
	use      *usetrack.Tracker
	replays  replayKeeper
	losses   lossLog
	mapped   mappedFiles
	reaper   *reaper

	lockLeases lockLeases

	inlineFull atomic.Bool  // clients must not write inline data
	syncs      atomic.Int32 // calls of syncSessions that are waiting
}

// startLeading creates the leaderState. It runs in the Raft loop, so the sessions cannot change.
func (l *loop) startLeading() error {
	n, term := l.n, l.hard.GetTerm()
	ctx, cancel := context.WithCancel(context.Background())
	ls := &leaderState{host: n.raftLog, cfg: &n.cfg, clock: n.clock, ended: ctx.Done(), cancel: cancel, waits: newLockWaits()}
	err := ls.host.View(func(r fsm.Reader) error {
		stored, _, err := fsm.ReadCheckpoint(r)
		if err != nil {
			return err
		}
		stateNS, err := fsm.TimeNS(r)
		if err != nil {
			return err
		}
		ls.clock.SetState(stateNS)
		ls.restripe = restripequeue.New(l.applied, stored)
		open, err := fsm.Sessions(r)
		ls.leases = newLeases(n, term, open, ls.ended)
		return errors.Join(err, ls.leases.inheritRanges(r, open), ls.loadSessions(r, open))
	})
	if err != nil {
		cancel()
		return err
	}
	ls.createServices(ctx, n.raftLog, membership{n}, term)
	ls.reaper = &reaper{ls: ls, commit: n.commitAdmitted, wake: make(chan struct{}, 1)}
	n.leading.Store(ls)
	if n.cfg.Observer != nil {
		n.cfg.Observer.Elected(term)
	}
	n.background.Go(func() { ls.backups.Run(ctx) })
	n.background.Go(func() { ls.census.Run(ctx) })
	n.background.Go(func() { ls.loop.Run(ls.tasks()...) })
	n.background.Go(func() { ls.volumes.Run(ctx) })
	n.background.Go(func() { ls.meter.run(ctx) })
	n.background.Go(func() { ls.reaper.run(ctx) })
	n.background.Go(func() { ls.feed.Run(ctx) })
	return nil
}

func (l *loop) stopLeading() {
	if ls := l.n.leading.Swap(nil); ls != nil {
		ls.cancel()
	}
}

// tasks returns the steps of one round of the control loop, in order.
func (ls *leaderState) tasks() []control.Task {
	return []control.Task{
		ls.sessions.tick,
		ls.use.Commit,
		timekeeper.Task(ls.host, ls.clock.Now),
		ls.topology.UpdateNodes,
		ls.dataKeys.AdoptMasterKey,
		ls.topology.RaiseRedundancy,
		ls.topology.Maintain,
		ls.topology.MarkOut,
		ls.topology.Place,
		ls.topology.PromoteLearners,
		ls.reaper.survey,
		(&checkpointer{ls: ls}).run,
		ls.measureLeases,
	}
}

func (ls *leaderState) createServices(ctx context.Context, log serviceLog, raft topology.Raft, term uint64) {
	cfg := ls.cfg
	ls.names, ls.feed = ls.newNameIndex(), deletefeed.New(log)
	ls.loop = control.NewLoop(ctx, control.LoopConfig{
		Interval: min(controlInterval, cfg.NodeTimeout/4, cfg.SessionTimeout/4),
		MaxDelay: cfg.NodeTimeout / 4, OnStall: ls.discountStall, Logger: cfg.Logger,
	})
	ls.dataKeys = auth.NewDataKeys(log, auth.DataKeysConfig{
		NodeID: cfg.NodeID, MasterKeys: cfg.MasterKeys, Logger: cfg.Logger, Current: log.currentKey,
		Reports: func() []*wirepb.ServerKeys { return ls.topology.KeyReports() },
	})
	ls.topology = topology.New(log, raft, topology.Config{
		NodeID: cfg.NodeID, Pool: cfg.Pool, Logger: cfg.Logger, Now: ls.clock.Now,
		NodeTimeout: cfg.NodeTimeout, OutAfter: cfg.OutAfter, JobInterval: cfg.JobInterval,
		RaftHeartbeat: heartbeatTicks * cfg.TickInterval, Applied: log.n.indexes.applied.Load,
		Wake: ls.loop.Wake, Unreachable: ls.sessions.unreachableSets, FirstDataKey: ls.dataKeys.First,
	})
	ls.volumes = volumes.New(log, volumes.Config{
		Time: ls.clock.Read, PollInterval: controlInterval, SessionTimeout: cfg.SessionTimeout,
		Mounts: ls.snapshotMounts, Metrics: cfg.Metrics.volumes, Logger: cfg.Logger,
	})
	ls.tenants = tenants.New(log, tenants.Config{SyncSessions: ls.syncSelected, Isolate: cfg.Isolate, ReadExtents: cfg.ReadExtents})
	ls.purges = purgelog.New(log, ls.clock.Now, cfg.SessionTimeout)
	ls.census = census.New(log, census.Config{
		Applied: log.n.indexes.applied.Load, Now: ls.clock.Now,
		Charge: func(progress cfs.Scan, cost time.Duration) time.Duration {
			return ls.scans.Charge(cfg.NodeID, progress, min(cost+pageOverhead, maxPageCost), time.Now())
		},
	})
	ls.backups = backups.New(log, backups.Config{
		NodeID: cfg.NodeID, Site: cfg.Site, Term: term, Now: ls.clock.Now,
		MasterKeys: cfg.MasterKeys, ReadTimeout: cfg.backupReadTimeout, Logger: cfg.Logger,
	})
}

// discountStall restarts all timeouts, because the leader could not receive heartbeats.
func (ls *leaderState) discountStall(stall time.Duration) {
	ls.cfg.Logger.Warn("leader stalled; restarting the timeouts of nodes and sessions", "stall", stall)
	ls.sessions.restartTimers()
	ls.topology.DiscountStall(stall)
}

// confirm is like control.Log.Confirm, but fails if this node now leads in a later term.
func (ls *leaderState) confirm(ctx context.Context, op string) error {
	return ls.awaitRound(ctx, op, false)
}

// awaitRound is like Node.awaitRound, with the same difference.
func (ls *leaderState) awaitRound(ctx context.Context, op string, unordered bool) error {
	if err := ls.host.awaitRound(ctx, op, unordered); err != nil {
		return err
	}
	select {
	case <-ls.ended:
		return ls.host.NotLeader(op)
	default:
		return nil
	}
}
