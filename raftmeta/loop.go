package raftmeta

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/planted"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/diskmon"
	"github.com/claudefs/claudefs/raftmeta/wal"
)

// loop is what the loop goroutine owns; only its channels are for others.
type loop struct {
	n       *Node
	raft    *raft.RawNode
	storage *storage
	wal     *wal.Log
	machine fsm.Machine // belongs to the apply thread while that is busy
	// mapEdits are the rows that have changed since the node's map was published.
	mapEdits fsm.MapEdits

	messages  chan *pb.Message
	proposals chan *proposal
	reads     chan *read
	control   chan func() error // run by the loop; an error ends it
	late      chan *peer        // whose held message has waited long enough

	hard      *pb.HardState // as Raft last said
	hardDirty bool          // the log does not have it yet
	conf      *pb.ConfState
	applied   uint64
	compacted uint64    // the log starts after it
	logBytes  int64     // of entries' data above it
	looked    looked    // where the log was when it was last to be truncated
	flushing  bool      // a flush is in progress
	mine      bool      // this node leads
	caughtUp  bool      // and has applied an entry of its own term
	promised  time.Time // when this node last told a leader that it follows, or may have

	// flushedIndex and flushedAt are the applied index and the time when the last flush began.
	flushedIndex uint64
	flushedAt    time.Time

	gathered []*proposal          // to be proposed
	pending  map[uint64]*proposal // by token, in the log
	unsynced []*proposal          // of those, that this node's own disk does not have yet
	told     map[cfs.NodeID]told  // addresses by their messages
	round    readRounds
	arrived  *arrived // the snapshot whose message Raft is looking at
	// streams ends the snapshots that are being sent.
	streams    context.Context
	endStreams context.CancelFunc

	thread  applyThread
	backlog backlog
	// syncTime is how long the current step has waited for the log's disk.
	syncTime time.Duration
}

// looked is how far the log had grown at the last compaction.
type looked struct {
	index uint64
	bytes int64
}

func newLoop(n *Node, log *wal.Log) *loop {
	l := &loop{
		n: n, wal: log,
		messages:  make(chan *pb.Message, maxMessages),
		proposals: make(chan *proposal, n.cfg.MaxProposals),
		reads:     make(chan *read, maxReads),
		control:   make(chan func() error, maxControl),
		late:      make(chan *peer, fsm.MaxMembers),
		pending:   map[uint64]*proposal{},
		told:      map[cfs.NodeID]told{},
		machine:   fsm.Machine{DropReplies: planted.Is(planted.DroppedReply), SkipLateChecks: planted.Is(planted.ReplayUnchecked)},
	}
	l.machine.OnProgress = l.noteProgress
	l.flushedAt = time.Now()
	l.streams, l.endStreams = renew(nil)
	return l
}

func (l *loop) newRaft() (err error) {
	op := "start raft in " + l.n.cfg.Dir
	defer func() {
		if p, ok := recover().(raftPanic); ok {
			err = cfs.Errorf(op, cfs.Corrupt, "%s", string(p))
		}
	}()
	l.raft, err = raft.NewRawNode(&raft.Config{
		ID:                        uint64(l.n.cfg.NodeID),
		ElectionTick:              max(electionTicks, int(l.n.cfg.ElectionTimeout/l.n.cfg.TickInterval)),
		HeartbeatTick:             heartbeatTicks,
		Storage:                   l.storage,
		Applied:                   l.applied,
		MaxSizePerMsg:             maxMsgBytes,
		MaxCommittedSizePerReady:  maxCommittedBytes,
		MaxUncommittedEntriesSize: maxUncommittedBytes,
		MaxInflightMsgs:           maxInflightMsgs,
		MaxInflightBytes:          maxInflightBytes,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{l.n.log},
	})
	if err != nil {
		return cfs.E(op, cfs.Corrupt, err)
	}
	if l.n.alone() && l.n.standing.admitted.Load() { // there is nobody to hear from first
		err = l.raft.Campaign()
	}
	return err
}

// start begins the loop.
func (n *Node) start() {
	n.loop.followRoster()
	n.disk.Measure()
	n.background.Go(n.stand)
	n.background.Go(n.watchDisk)
	go n.loop.run()
}

// do runs fn in the loop; false when the loop has ended.
func (l *loop) do(fn func() error) bool {
	select {
	case l.control <- fn:
		return true
	case <-l.n.done:
		return false
	}
}

func (l *loop) run() {
	l.thread.start()
	err := l.serve()
	l.discardRun()
	l.thread.stop()
	switch {
	case errors.Is(err, ErrRemoved):
		l.n.failure.Store(&err)
		l.n.log.Info("this replica was removed from the voters")
	case err != nil:
		l.n.failure.Store(&err)
		l.n.log.Error("metadata service stopped", "err", err)
	}
	l.stopLeading()
	l.endStreams()
	l.unclaimed()
	l.n.lead.Store(&leadership{term: l.hard.GetTerm()})
	l.n.metrics.isLeader.Set(0)
	close(l.n.done)
	l.failAll(l.n.unavailable("command"))
}

// serve takes in what has gathered, and deals with what comes of it, until Close
// (nil) or a failure.
func (l *loop) serve() (err error) {
	defer func() {
		if p := recover(); p != nil {
			msg, ok := p.(raftPanic)
			if !ok {
				panic(p)
			}
			err = cfs.Errorf("raft", cfs.Corrupt, "%s", string(msg))
		}
	}()
	ticks := time.Tick(l.n.cfg.TickInterval)
	tick := l.tick
	for {
		var work func() error
		select {
		case <-l.n.stop:
			return nil
		case <-ticks:
			work = tick
		case <-l.thread.done:
			l.thread.busy = false
		case m := <-l.messages:
			l.step(m)
		case p := <-l.proposals:
			l.gathered = append(l.gathered, p)
		case r := <-l.reads:
			l.round.waiting = append(l.round.waiting, r)
		case p := <-l.late:
			l.flush(p, true)
		case err := <-l.n.noRoom:
			return err
		case work = <-l.control:
		}
		start := time.Now()
		l.syncTime = 0
		if work != nil {
			if err := work(); err != nil {
				return err
			}
		}
		if err := l.drain(); err != nil {
			return err
		}
		if err := l.settle(); err != nil {
			return err
		}
		l.n.metrics.steps.noteLoop(time.Since(start) - l.syncTime)
	}
}

// tick advances Raft's clock.
func (l *loop) tick() error {
	if l.thread.hung(time.Now()) {
		// A voter that answers heartbeats and applies nothing would do more harm than a dead one. If
		// the loop stops too, the others elect a new leader.
		l.n.log.Warn("applying the log has stalled; this voter pauses until it continues", "index", l.applied+1)
		l.thread.wait()
	}
	if l.n.TakesPart() && !l.lagging() {
		l.raft.Tick()
	}
	l.watchFollowers()
	return l.releaseLog()
}

// drain takes what else is there already, each input at most its bound.
func (l *loop) drain() error {
	for range maxMessages {
		select {
		case m := <-l.messages:
			l.step(m)
		case p := <-l.proposals:
			l.gathered = append(l.gathered, p)
		case r := <-l.reads:
			l.round.waiting = append(l.round.waiting, r)
		case fn := <-l.control:
			if err := fn(); err != nil {
				return err
			}
		default:
			return nil
		}
	}
	return nil
}

// settle proposes and asks what was gathered and handles Raft's output to the end.
func (l *loop) settle() error {
	l.propose()
	l.startRound()
	// A pending Ready may change the term or the leader, so it continues the backlog itself.
	if !l.raft.HasReady() {
		if err := l.apply(nil); err != nil {
			return err
		}
		l.resumeAppends()
	}
	for l.raft.HasReady() {
		if err := l.ready(); err != nil {
			return err
		}
		l.resumeAppends()
		l.startRound()
	}
	l.unclaimed()
	return l.maybeCompact()
}

// step gives Raft a message. What it refuses (a stale response, mostly) is lost,
// as any message may be.
func (l *loop) step(m *pb.Message) {
	if !l.n.TakesPart() || l.n.disk.State() == diskmon.Exhausted && needsRoom(m) || !l.keepsPromise(m) || l.yieldsToLastVoter(m) {
		return
	}
	if l.withhold(m) {
		return
	}
	if err := l.raft.Step(m); err != nil {
		l.n.log.Debug("raft rejected a message", "type", m.GetType(), "from", m.GetFrom(), "err", err)
	}
}

// softState follows a change of leadership.
func (l *loop) softState(s *raft.SoftState) {
	mine := s.RaftState == raft.StateLeader
	term := l.raft.BasicStatus().GetTerm()
	l.n.lead.Store(&leadership{leader: leaderID(s.Lead), mine: mine, term: term})
	if mine == l.mine {
		return
	}
	l.mine, l.caughtUp = mine, false
	l.n.hold.unsure()
	l.n.hold.offered = false
	if mine {
		l.n.metrics.isLeader.Set(1)
		l.n.log.Info("became leader", "term", term)
		return
	}
	l.n.metrics.isLeader.Set(0)
	l.n.log.Info("lost leadership", "term", term, "leader", s.Lead)
	l.stopLeading()
	l.streams, l.endStreams = renew(l.endStreams) // as a leader again it begins others, which these would disturb
	l.failAll(l.n.notLeader("command"))
}

func leaderID(id uint64) cfs.NodeID {
	if id > math.MaxUint16 {
		return 0
	}
	return cfs.NodeID(id)
}

// failAll fails every command and query that waits. A command may still commit:
// the client retries it under the same sequence.
func (l *loop) failAll(err error) {
	for token, p := range l.pending {
		delete(l.pending, token)
		p.fail(l.n, err)
	}
	for _, p := range l.gathered {
		p.fail(l.n, err)
	}
	l.gathered = nil
	l.round.fail(err)
}

// transfer offers the leadership to the voter with the longest log, preferably one that is fit.
func (l *loop) transfer() error {
	best, match, fit := uint64(0), uint64(0), false
	l.raft.WithProgress(func(id uint64, _ raft.ProgressType, progress tracker.Progress) {
		p := l.n.member(leaderID(id))
		if p == nil || progress.IsLearner {
			return
		}
		if f := p.fitToLead() && !control.InMaintenance(l.n.Map(), leaderID(id)); f && !fit || f == fit && progress.Match >= match {
			best, match, fit = id, progress.Match, f
		}
	})
	if best != 0 {
		l.n.hold.offered = true
		l.n.hold.unsure()
		l.raft.TransferLeader(best)
	}
	return nil
}

// fatal describes an entry that this replica cannot apply.
func fatal(index uint64, err error) error {
	return cfs.E(fmt.Sprintf("apply log entry %d", index), cfs.KindOf(err), err)
}
