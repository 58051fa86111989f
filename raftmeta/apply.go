package raftmeta

import (
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/admission"
	"github.com/claudefs/claudefs/raftmeta/internal/holders"
	"github.com/claudefs/claudefs/raftmeta/internal/nameindex"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

const (
	// A run ends with the entry that reaches one of these bounds. The time matters if rows have to be
	// read from disk.
	maxRunEntries = 256
	maxRunRows    = 8 << 10
	maxRunTime    = 5 * time.Millisecond
	// inlineStoreRows is the size of a run up to which the loop commits the batch itself, because
	// that is quicker than waking the apply thread.
	inlineStoreRows = 2 << 10
)

// run is a sequence of entries whose writes share a batch of the state. It is executed, stored and
// finished, in that order.
type run struct {
	entries   []*pb.Entry
	proposals []*proposal // of each entry, or nil
	batch     kv.Batch
	eff       effects
	rows      int // that the state machine has read and written
	took      time.Duration
	stored    bool
	err       error
}

// answer is the reply to a proposal, to be sent once its batch is committed.
type answer struct {
	p     *proposal
	reply *cfs.Reply
	index uint64
	rows  int
}

// effects are the results of a run of entries that matter outside the state.
type effects struct {
	leader     *leaderState // at the start of the run; one is created only between runs
	mapChanged bool
	mapEdits   fsm.MapEdits
	freed      bool // the delete feed has grown
	removed    bool // this node is no longer a member
	sessions   []sessionChange
	replays    []cfs.SessionID // whose fsm.Replay may have changed
	services   []cfs.SessionID // that have taken or lost a service
	locks      []cfs.Ino       // inodes whose locks have changed
	entries    []nameindex.Change
	places     []holders.Change
	answers    []answer
	bytes      int64 // of the entries' data
	timeNS     int64 // of the state, or 0 if no entry has a command
}

type sessionChange struct {
	id    cfs.SessionID
	name  string
	key   string // that opened it, if any
	ended bool
}

// newRun prepares a run of entries. It copies what execute needs of the loop's state, which goes on
// changing meanwhile.
func (l *loop) newRun(entries []*pb.Entry) *run {
	r := &run{entries: entries, batch: l.n.state.store.NewBatch(), eff: effects{leader: l.n.leading.Load()}}
	r.proposals = make([]*proposal, len(entries))
	for i, e := range entries {
		r.proposals[i] = l.proposalOf(e)
	}
	return r
}

// proposalOf returns the pending proposal that an entry came from, or nil.
func (l *loop) proposalOf(e *pb.Entry) *proposal {
	ent, err := decodeEntry(e.GetData())
	if err != nil || ent.node != l.n.cfg.NodeID {
		return nil
	}
	return l.pending[ent.token]
}

// prefixOf reports whether entries, which follow the applied index, start with those of r. By the
// log matching property, it is enough to compare the last one.
func (r *run) prefixOf(entries []*pb.Entry) bool {
	last := len(r.entries) - 1
	return last < len(entries) && entries[last].GetIndex() == r.entries[last].GetIndex() &&
		entries[last].GetTerm() == r.entries[last].GetTerm()
}

// execute applies entries of r to its batch until a bound is reached, and drops the others from r.
func (l *loop) execute(r *run) {
	start, before := time.Now(), l.machine.Rows()
	for i, e := range r.entries {
		r.err = l.applyEntry(r.batch, e, r.proposals[i], &r.eff)
		r.rows, r.took = l.machine.Rows()-before, time.Since(start)
		if r.err != nil || r.rows >= maxRunRows || r.took >= maxRunTime {
			r.entries = r.entries[:i+1]
			return
		}
	}
}

// noteProgress is called by the state machine while it works.
func (l *loop) noteProgress(rows int) {
	l.thread.progress.Add(1)
	if delay := l.n.cfg.ApplyDelay; delay != nil {
		time.Sleep(delay(rows))
	}
}

// store makes the writes of a run visible, and closes its batch.
func (l *loop) store(r *run) {
	start := time.Now()
	if r.err == nil && r.eff.mapChanged {
		r.err = l.n.enterLevel(r.batch)
	}
	if r.err == nil {
		r.err = r.commitBatch()
	}
	r.err, r.stored = errors.Join(r.err, r.batch.Close()), true
	r.took += time.Since(start)
}

// finish publishes the effects of a stored run, and answers its proposals.
func (l *loop) finish(r *run) error {
	if r.err != nil {
		return r.err
	}
	l.mapEdits.Add(r.eff.mapEdits)
	if r.eff.mapChanged { // First, because a query that sees the applied index may use Node.Map.
		if err := l.n.state.view(l.updateMap); err != nil {
			return err
		}
		l.followRoster()
	}
	if r.eff.timeNS != 0 {
		l.n.clock.SetState(r.eff.timeNS)
	}
	last := r.entries[len(r.entries)-1]
	l.applied = last.GetIndex()
	l.logBytes += r.eff.bytes
	l.publishIndexes()
	l.n.metrics.stages[optrace.Apply].Observe(r.took.Seconds())
	l.n.metrics.steps.noteRun(r.took, r.rows)
	if err := l.publish(&r.eff, last.GetTerm()); err != nil {
		return err
	}
	l.n.entriesApplied.Notify()
	for _, a := range r.eff.answers {
		if l.pending[a.p.token] == nil { // It has failed, because the leadership ended during the run.
			continue
		}
		delete(l.pending, a.p.token)
		l.n.metrics.stage(optrace.Replicate, a.p, a.p.proposed, a.p.committed)
		a.p.of.Since(optrace.Apply, a.p.committed)
		a.p.used = admission.Usage{Rows: a.rows, Time: r.took * time.Duration(a.rows) / time.Duration(max(r.rows, 1))}
		a.p.answer(l.n, a.reply, a.index)
	}
	l.round.release(l.applied)
	return nil
}

// updateMap publishes the map in v. It reads only the rows that have changed.
func (l *loop) updateMap(v kv.View) error {
	m, err := fsm.UpdateMap(v, l.n.Map(), l.mapEdits)
	if err != nil {
		return err
	}
	l.mapEdits = fsm.MapEdits{}
	return l.n.publishMap(m, v)
}

// commitBatch makes r's writes visible, in the leader's name index at the same moment.
func (r *run) commitBatch() error {
	if ls := r.eff.leader; ls != nil {
		return ls.names.Commit(r.eff.entries, r.batch.Commit)
	}
	return r.batch.Commit()
}

// applyTo applies entries to b, for a replica that is not running.
func (l *loop) applyTo(b kv.Batch, entries []*pb.Entry) error {
	for _, e := range entries {
		if err := l.applyEntry(b, e, nil, &effects{}); err != nil {
			return err
		}
	}
	return nil
}

// applyEntry applies an entry to b; p is its proposal or nil. Unless the entry changes the
// membership, it uses nothing of the loop but the machine.
func (l *loop) applyEntry(b kv.Batch, e *pb.Entry, p *proposal, eff *effects) (err error) {
	eff.bytes += int64(len(e.GetData()))
	switch {
	case e.GetType() == pb.EntryConfChangeV2:
		err = l.applyChange(b, e, eff)
	case e.GetType() != pb.EntryNormal:
		err = cfs.Errorf("decode log entry", cfs.Unsupported, "unsupported entry type %s", e.GetType())
	case len(e.GetData()) == 0: // a new leader's first entry
		err = fsm.SetApplied(b, e.GetIndex())
	default:
		err = l.applyCommand(b, e, p, eff)
	}
	if err != nil {
		return fatal(e.GetIndex(), err)
	}
	return nil
}

func (l *loop) applyCommand(b kv.Batch, e *pb.Entry, p *proposal, eff *effects) error {
	ent, err := decodeEntry(e.GetData())
	if err != nil {
		return err
	}
	var cmd *cfs.Command
	if p != nil {
		cmd = p.cmd
	} else if cmd, err = ent.command(); err != nil {
		return err
	}
	before := l.machine.Rows()
	reply, err := l.machine.Apply(b, e.GetIndex(), ent.stampNS, cmd)
	if err != nil {
		return err
	}
	eff.note(cmd, reply)
	eff.timeNS = l.machine.TimeNS()
	if ls := eff.leader; ls != nil {
		ls.restripe.Note(&l.machine, e.GetIndex(), cmd)
		l.machine.ChangedEntries(func(dir cfs.Ino, name []byte, removed bool) {
			eff.entries = append(eff.entries, nameindex.Change{Dir: dir, Name: string(name), Removed: removed})
		})
		for place := range l.machine.ChangedLeasePlaces {
			eff.places = append(eff.places, holders.Change{LeasePlace: place, By: cmd.Session})
		}
	}
	eff.mapChanged, eff.freed = eff.mapChanged || l.machine.ChangedMap(), eff.freed || l.machine.FreedStripes()
	eff.mapEdits.Note(&l.machine)
	if p != nil {
		eff.answers = append(eff.answers, answer{p, reply, e.GetIndex(), l.machine.Rows() - before})
	}
	return nil
}

// note records the effects of a command.
func (f *effects) note(cmd *cfs.Command, reply *cfs.Reply) {
	if reply.Kind != cfs.KindOK {
		return
	}
	if cmd.Session != 0 {
		for i := range cmd.Ops {
			if op := &cmd.Ops[i]; op.Kind == cfs.OpLock {
				f.locks = append(f.locks, op.Ino)
			} else if isServiceTake(*op) && i < len(reply.Results) { // A withdrawn one has no result.
				f.services = append(f.services, cmd.Session, reply.Results[i].Session)
			}
		}
		return
	}
	for i := range cmd.Ops {
		switch op := &cmd.Ops[i]; op.Kind {
		case cfs.OpSetReplica, cfs.OpSetJob: // They may change the map without its version.
			f.mapChanged = true
		case cfs.OpOpenSession:
			f.sessions = append(f.sessions, sessionChange{id: reply.Results[i].Session, name: op.Name, key: op.Enrolled.Key})
			f.replays = append(f.replays, reply.Results[i].Session)
		case cfs.OpExpireSession:
			f.sessions = append(f.sessions, sessionChange{id: op.Sess, ended: true})
		case cfs.OpSuspendSession, cfs.OpReplay:
			if f.replays = append(f.replays, op.Sess); op.Ino != 0 { // It breaks locks or a lock lease.
				f.locks = append(f.locks, op.Ino)
			}
		}
	}
}

// publish notifies the rest of the node of a run whose last entry is from the given term. It runs
// before the proposals are answered.
func (l *loop) publish(eff *effects, term uint64) error {
	if eff.removed {
		return ErrRemoved
	}
	if l.mine && term == l.hard.GetTerm() && !l.caughtUp {
		l.caughtUp = true
		return l.startLeading()
	}
	if ls := l.n.leading.Load(); ls != nil {
		ls.noteSessions(eff.sessions)
		ls.leases.holders.Apply(eff.places)
		if len(eff.replays) > 0 {
			if err := ls.host.View(func(r fsm.Reader) error { return ls.replays.load(r, eff.replays...) }); err != nil {
				return err
			}
		}
		if len(eff.services) > 0 {
			if err := ls.host.View(func(r fsm.Reader) error { return ls.sessions.loadServices(r, eff.services) }); err != nil {
				return err
			}
		}
		ls.waits.changed(eff.locks, slices.ContainsFunc(eff.sessions, func(c sessionChange) bool { return c.ended }))
		if eff.mapChanged {
			ls.loop.Wake()
			signal(ls.meter.outdated)
		}
		if eff.freed {
			ls.feed.Grown()
		}
	}
	return nil
}
