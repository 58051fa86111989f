package raftmeta

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/mapdelta"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/internal/backups"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/diskmon"
	"github.com/claudefs/claudefs/raftmeta/internal/journal"
	"github.com/claudefs/claudefs/raftmeta/internal/mutes"
	"github.com/claudefs/claudefs/raftmeta/internal/statecheck"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Node is one voter's metadata service. Its methods may be called by any goroutine.
type Node struct {
	cfg     Config
	log     *slog.Logger
	metrics *Metrics
	lock    hostfs.File
	loop    *loop
	state   state
	raftLog serviceLog // this node as its services see it
	auth    *auth.Service
	clock   *clustertime.Clock
	incoming
	peers    atomic.Pointer[map[cfs.NodeID]*peer]
	roster   atomic.Pointer[control.Roster]
	standing standing
	hold     leaderLease
	disk     *diskmon.Monitor
	damage   damage
	source   stateSource
	// recoveries is the recovery count of the state. It is constant while the replica runs.
	recoveries uint32

	lead    atomic.Pointer[leadership]
	leading atomic.Pointer[leaderState] // while this node leads and has applied all before its term
	indexes struct {
		committed, applied, first atomic.Uint64
		replicated                atomic.Uint64 // every member has the log up to it, as the leader last said
		end                       atomic.Uint64 // the log's last, written or about to be
		last                      uint64        // of the log at the start
	}
	catchUp  catchUp
	commands *admission.Queue
	tokens   atomic.Uint64
	waiting  atomic.Int64 // proposals in flight
	mapNow   atomic.Pointer[mapState]
	maps     mapdelta.Encoder
	checks   *statecheck.Checker
	activity activity

	entriesApplied notify.Notifier
	journal        *journal.Service

	background sync.WaitGroup // the leader's services, flushes, snapshots on their way out
	stop       chan struct{}  // closed by Close
	done       chan struct{}  // closed when the loop has ended
	failure    atomic.Pointer[error]
	noRoom     chan error // why a state store cannot go on
	closeOnce  sync.Once
	closeErr   error
}

// leadership is who leads, as Raft last said.
type leadership struct {
	leader cfs.NodeID // 0: nobody known
	mine   bool
	term   uint64
}

type mapState struct {
	m       *cfs.Map
	changed chan struct{} // closed when there is a newer one
	// masterKey wraps the data keys. It is zero if there are none.
	masterKey masterkey.Fingerprint
}

// state is the store, which an installed snapshot replaces.
type state struct {
	mu        sync.RWMutex // held for reading while a view is open
	store     kv.Store     // nil after Close
	name      string       // its directory
	replacing atomic.Bool  // a long look at the state is to end
}

// view runs fn on a view of the present state.
func (s *state) view(fn func(kv.View) error) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.store == nil {
		return cfs.E("read state", cfs.Closed, nil)
	}
	v := s.store.View()
	return errors.Join(fn(v), v.Close())
}

// replace puts a new store in and closes the old one, once its views are closed.
func (s *state) replace(store kv.Store, name string) error {
	s.replacing.Store(true)
	s.mu.Lock()
	old := s.store
	s.store, s.name = store, name
	s.replacing.Store(false)
	s.mu.Unlock()
	if old == nil {
		return nil
	}
	return old.Close()
}

// Map is the cluster's layout as this node has applied it. It is immutable.
func (n *Node) Map() *cfs.Map { return n.mapNow.Load().m }

// MapChanged is closed when Map has become a newer one than at the call. Take
// the channel first, then the map, then wait.
func (n *Node) MapChanged() <-chan struct{} { return n.mapNow.Load().changed }

// loadMap publishes the layout in r.
func (n *Node) loadMap(r fsm.Reader) error {
	m, err := fsm.ReadMap(r)
	if err != nil {
		return err
	}
	n.maps.Reset()
	return n.publishMap(m, r)
}

// publishMap makes m, which is the map in r, the node's map.
func (n *Node) publishMap(m *cfs.Map, r fsm.Reader) error {
	if err := n.loadRoster(m, r); err != nil {
		return err
	}
	key, err := wrappingKey(m, r)
	if err != nil {
		return err
	}
	old := n.mapNow.Swap(&mapState{m: m, changed: make(chan struct{}), masterKey: key})
	if old != nil {
		close(old.changed)
	}
	n.maps.Observe(m)
	return nil
}

// Leads reports that this node leads the voters, as far as it knows.
func (n *Node) Leads() bool { return n.lead.Load().mine }

// HasLeader reports whether this node knows a leader.
func (n *Node) HasLeader() bool { return n.lead.Load().leader != 0 }

// MayFollow reports that the node knows no leader, or that one.
func (n *Node) MayFollow(id cfs.NodeID) bool {
	l := n.lead.Load().leader
	return l == 0 || l == id
}

// Done is closed when the node has ended, by Close or by a failure.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err is the failure that ended the node, nil while it runs and after a clean Close.
func (n *Node) Err() error {
	if p := n.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// addrOf returns the latest known address of a member, or "". After a move it is newer than the
// address in the state.
func (n *Node) addrOf(id cfs.NodeID) string {
	if id == n.cfg.NodeID && n.cfg.Addr != "" {
		return n.cfg.Addr
	}
	if p := n.member(id); p != nil {
		return p.addr
	}
	if r := n.roster.Load(); r != nil {
		return r.Addrs[id]
	}
	return ""
}

// notLeader is the error for what only the leader does.
func (n *Node) notLeader(op string) error {
	l := n.lead.Load()
	if l.mine {
		return cfs.Errorf(op, cfs.Unavailable, "the new leader is still applying its log")
	}
	return wire.NotLeaderError(op, n.addrOf(l.leader))
}

// unavailable is the error of a node that has ended.
func (n *Node) unavailable(op string) error {
	if err := n.Err(); err != nil {
		return cfs.Errorf(op, cfs.Unavailable, "node %d has stopped: %w", n.cfg.NodeID, err)
	}
	return cfs.Errorf(op, cfs.Unavailable, "node %d is stopping", n.cfg.NodeID)
}

// status implements Status and BriefStatus.
func (n *Node) status(brief bool) *wirepb.StatusReply {
	l, m := n.lead.Load(), n.Map()
	r := &wirepb.StatusReply{
		ClusterId:    n.cfg.ClusterID,
		NodeId:       uint32(n.cfg.NodeID),
		LeaderId:     uint32(l.leader),
		LeaderAddr:   n.addrOf(l.leader),
		Term:         l.term,
		CommitIndex:  n.indexes.committed.Load(),
		AppliedIndex: n.indexes.applied.Load(),
		FirstIndex:   n.indexes.first.Load(),
		LastIndex:    n.indexes.end.Load(),
		Voter:        n.votes(),
		MasterKey:    n.MasterKey().Bytes(),
		AwaitedSeeds: n.awaitedSeeds(m),
	}
	if l.mine {
		r.Time = n.timeStatus()
	}
	if ls := n.leading.Load(); ls != nil {
		m, r.Gateways = ls.topology.WithUsage(m), ls.gateways.list(time.Now())
		r.StalledVoters, r.SessionFaults, r.MetadataFull = n.otherVoters((*peerHealth).stalled), ls.sessions.faults(), n.metadataFull()
		ls.volumes.AddStatus(r)
		if err := ls.tenants.AddStatus(r, time.Now()); err != nil {
			n.log.Warn("cannot check the grants and tokens", "err", err)
		}
		if err := ls.purges.AddStatus(r); err != nil {
			n.log.Warn("cannot read the refused purges", "err", err)
		}
		r.Outages, r.Scans, r.Losses = ls.topology.Outages(), ls.scans.Progress(time.Now()), ls.losses.recent(time.Now())
		r.MappedFiles, r.WriteSpace = ls.mapped.shared(time.Now()), ls.ledger.writeSpace(time.Now())
	}
	r.Map = wire.StatusMapToPB(m, brief)
	err := n.state.view(func(v kv.View) error {
		u, err := fsm.ReadUsage(v)
		if err != nil {
			return err
		}
		r.Sessions = u.Sessions
		if err := backups.AddStatus(v, r); err != nil || brief {
			return err
		}
		if err := mutes.AddStatus(v, n.clock.Now(), r); err != nil {
			return err
		}
		space, err := fsm.MeasureSpace(v, m)
		if err != nil {
			return err
		}
		a, err := limitFree(space, r.WriteSpace).Statfs(v, &cfs.Query{Kind: cfs.QueryStatfs})
		if err != nil {
			return err
		}
		r.Statfs = wire.StatfsToPB(&a.Statfs)
		for _, g := range space.Groups {
			r.Usage = append(r.Usage, wire.UsageToPB(g))
		}
		return nil
	})
	if err != nil {
		n.log.Warn("cannot read the metadata for a status request", "err", err)
	}
	return r
}

// Close hands leadership over where it can within a short time, makes the state
// durable and ends the node. Commands and queries that wait fail with cfs.Unavailable.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		n.transfer()
		close(n.stop)
		<-n.done
		n.background.Wait()
		n.closeErr = n.release()
	})
	return n.closeErr
}

// transfer asks the most advanced voter to take over and waits until it has.
func (n *Node) transfer() {
	if !n.lead.Load().mine {
		return
	}
	if !n.loop.do(n.loop.transfer) {
		return
	}
	deadline := time.NewTimer(transferTimeout)
	defer deadline.Stop()
	poll := time.NewTicker(5 * time.Millisecond)
	defer poll.Stop()
	for n.lead.Load().mine {
		select {
		case <-poll.C:
		case <-deadline.C:
			return
		case <-n.done:
			return
		}
	}
}

// release gives back what Open took: it runs after the loop and everything in
// the background have ended.
func (n *Node) release() error {
	err := n.incoming.discard()
	if n.loop != nil && n.loop.wal != nil {
		if n.Err() == nil {
			err = errors.Join(err, n.loop.saveHardState(false))
		}
		err = errors.Join(err, n.loop.wal.Close())
	}
	if n.state.store != nil {
		if n.Err() == nil {
			err = errors.Join(err, n.state.store.Flush())
		}
		err = errors.Join(err, n.state.replace(nil, ""))
	}
	return errors.Join(err, n.lock.Close())
}
