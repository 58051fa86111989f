package raftmeta

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mapdelta"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/internal/backups"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/nameindex"
	"github.com/claudefs/claudefs/raftmeta/internal/topology"
	"github.com/claudefs/claudefs/raftmeta/internal/volumes"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Bounds of one round of duties.
const (
	reapsARound = 16
)

// duties are the leader's: they watch sessions and nodes, whose heartbeats are
// soft state of this leader alone, and propose what follows from them. They
// begin when the leader has applied all that came before its term, with every
// timer restarted, and end with its leadership.
type duties struct {
	n          *Node
	loop       *control.Loop
	ended      <-chan struct{}
	cancel     context.CancelFunc
	waits      *lockWaits
	inlineFull atomic.Bool
	leases     *leases
	sessions   sessionKeeper
	keys       *auth.SessionKeys
	ledger     *ledger
	gateways   gatewayTable
	mapEncoder mapdelta.Encoder
	backups    *backups.Service
	names      *nameindex.Index
	dataKeys   *auth.DataKeys

	syncs   atomic.Int32 // calls of syncSessions that are waiting
	volumes *volumes.Service

	topology *topology.Service
}

// beginDuties runs in the loop, so no session is opened or ended meanwhile.
func (l *loop) beginDuties() error {
	n := l.n
	ctx, cancel := context.WithCancel(context.Background())
	d := &duties{n: n, ended: ctx.Done(), cancel: cancel, waits: newLockWaits()}
	err := n.state.view(func(v kv.View) error {
		open, err := fsm.Sessions(v)
		var writers []cfs.SessionID
		for _, s := range open {
			if !isService(s.Name) {
				writers = append(writers, s.ID)
			}
		}
		d.keys = auth.NewSessionKeys(open)
		d.ledger = newLedger(writers, d.measureSpace, d.sessions.isOpen)
		d.leases = newLeases(n, l.hard.GetTerm(), open, d.ended)
		d.leases.isBackground = d.sessions.isRestriper
		d.sessions.n, d.sessions.leases, d.sessions.ledger = n, d.leases, d.ledger
		return errors.Join(err, d.sessions.load(v, open))
	})
	if err != nil {
		cancel()
		return err
	}
	d.backups = backups.New(n.raftLog, backups.Config{
		NodeID: n.cfg.NodeID, Site: n.cfg.Site, Term: l.hard.GetTerm(), Now: n.cfg.Clock.Now,
		MasterKeys: n.cfg.MasterKeys, ReadTimeout: n.cfg.backupReadTimeout, Logger: n.log,
	})
	d.volumes = volumes.New(n.raftLog, volumes.Config{
		Now: n.cfg.Clock.Now, PollInterval: dutyInterval, SessionTimeout: n.cfg.SessionTimeout,
		Metrics: n.metrics.volumes, Logger: n.log,
	})
	d.names = n.newNameIndex(d.ended)
	d.loop = control.NewLoop(ctx, control.LoopConfig{
		Interval: min(dutyInterval, n.cfg.NodeTimeout/4, n.cfg.SessionTimeout/4),
		MaxDelay: n.cfg.NodeTimeout / 4, OnStall: d.discountStall, Logger: n.log,
	})
	d.dataKeys = auth.NewDataKeys(n.raftLog, auth.DataKeysConfig{
		NodeID: n.cfg.NodeID, MasterKeys: n.cfg.MasterKeys, Logger: n.log, Current: n.raftLog.currentKey,
		Reports: func() []*wirepb.ServerKeys { return d.topology.KeyReports() },
	})
	d.topology = topology.New(n.raftLog, membership{n}, topology.Config{
		NodeID: n.cfg.NodeID, Pool: n.cfg.Pool, Logger: n.log,
		NodeTimeout: n.cfg.NodeTimeout, OutAfter: n.cfg.OutAfter, JobInterval: n.cfg.JobInterval,
		RaftHeartbeat: heartbeatTicks * n.cfg.TickInterval,
		Wake:          d.loop.Wake, Unreachable: d.sessions.unreachableSets, FirstDataKey: d.dataKeys.First,
	})
	n.duties.Store(d)
	n.background.Go(func() { d.backups.Run(ctx) })
	work := []func(context.Context) error{d.sessions.tick, d.topology.UpdateNodes, d.dataKeys.AdoptMasterKey, d.topology.RaiseRedundancy, d.topology.MarkOut, d.topology.Place, d.topology.PromoteLearners, d.reap, d.measureLeases}
	n.background.Go(func() { d.loop.Run(work...) })
	n.background.Go(func() { d.volumes.Run(ctx) })
	return nil
}

// isService reports whether a session is a server's restriper or replicator, which has no open
// files, leases or dirty data. Those of the previous leader have usually died with it, and a new
// leader must not wait for their sessions to expire.
func isService(name string) bool {
	return strings.HasPrefix(name, cfs.RestriperName) || strings.HasPrefix(name, cfs.ReplicatorName)
}

func (l *loop) endDuties() {
	if d := l.n.duties.Swap(nil); d != nil {
		d.cancel()
	}
}

// noteSessions follows sessions that were opened or ended.
func (d *duties) noteSessions(changes []sessionChange) {
	for _, c := range changes {
		if c.ended {
			d.keys.Remove(c.id)
		} else {
			d.keys.Add(c.id, c.key)
		}
	}
	if len(changes) > 0 {
		d.leases.note(changes)
		d.gateways.forget(changes)
	}
	for _, c := range changes {
		if c.ended {
			d.sessions.remove(c.id)
		} else {
			d.sessions.add(c.id, c.name, false)
		}
	}
}

// reap works off queued deletions, some at a time.
func (d *duties) reap(ctx context.Context) error {
	for range reapsARound {
		var u fsm.Usage
		err := d.n.state.view(func(v kv.View) (err error) {
			u, err = fsm.ReadUsage(v)
			return err
		})
		if err != nil {
			return err
		}
		d.inlineFull.Store(u.InlineFull || d.n.disk.nearly.Load())
		if !u.Reapable {
			return d.adjustInlineLimit(ctx, u.InlineBytes)
		}
		if err := control.Commit(ctx, d.n.raftLog, cfs.Op{Kind: cfs.OpReap}); err != nil {
			return err
		}
	}
	return nil
}

// discountStall restarts all timeouts, because the leader could not receive heartbeats.
func (d *duties) discountStall(stall time.Duration) {
	d.n.log.Warn("leader stalled; restarting the timeouts of nodes and sessions", "stall", stall)
	d.sessions.restartTimers()
	d.topology.DiscountStall(stall)
}
