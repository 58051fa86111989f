package raftmeta

import (
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/nameindex"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// run is a sequence of entries whose writes are in an uncommitted batch of the state.
type run struct {
	entries []*pb.Entry
	batch   kv.Batch
	eff     effects
	took    time.Duration
	err     error
}

// answer is the reply to a proposal, to be sent once its batch is committed.
type answer struct {
	p     *proposal
	reply *cfs.Reply
	index uint64
}

// effects are the results of a run of entries that matter outside the state.
type effects struct {
	mapChanged bool
	mapEdits   fsm.MapEdits
	freed      bool // the delete feed has grown
	ownTerm    bool // an entry is from the term that this node leads
	removed    bool // this node is no longer a member
	sessions   []sessionChange
	replays    []cfs.SessionID // whose fsm.Replay may have changed
	locks      []cfs.Ino       // inodes whose locks have changed
	entries    []nameindex.Change
	answers    []answer
	bytes      int64 // of the entries' data
}

type sessionChange struct {
	id    cfs.SessionID
	name  string
	key   string // that opened it, if any
	ended bool
}

// apply applies committed entries and answers their proposals. It skips those already applied, and
// returns only when the stager is idle.
func (l *loop) apply(entries []*pb.Entry) error {
	staged := l.awaitStaged()
	for len(entries) > 0 && entries[0].GetIndex() <= l.applied {
		entries = entries[1:]
	}
	if len(entries) == 0 {
		return nil
	}
	if staged != nil && staged.prefixOf(entries) {
		l.stager.run, entries = nil, entries[len(staged.entries):]
		if err := l.commit(staged, time.Now()); err != nil || len(entries) == 0 {
			return err
		}
	}
	l.discardStaged()
	start := time.Now()
	r := &run{entries: entries, batch: l.n.state.store.NewBatch()}
	l.execute(r)
	return l.commit(r, start)
}

// execute applies r's entries to its batch.
func (l *loop) execute(r *run) {
	start := time.Now()
	r.err = l.applyTo(r.batch, r.entries, &r.eff)
	r.took = time.Since(start)
}

// commit makes r's writes visible and answers its proposals. The entries were known to be committed
// at start.
func (l *loop) commit(r *run, start time.Time) error {
	began, err := time.Now(), r.err
	if err == nil && r.eff.mapChanged {
		err = l.n.enterLevel(r.batch)
	}
	if err == nil {
		err = l.commitBatch(r)
	}
	if err = errors.Join(err, r.batch.Close()); err != nil {
		return err
	}
	l.mapEdits.Add(r.eff.mapEdits)
	if r.eff.mapChanged { // First, because a query that sees the applied index may use Node.Map.
		if err := l.n.state.view(l.updateMap); err != nil {
			return err
		}
		l.followRoster()
	}
	l.applied = r.entries[len(r.entries)-1].GetIndex()
	l.logBytes += r.eff.bytes
	l.publishIndexes()
	l.n.metrics.stages[optrace.Apply].Observe((r.took + time.Since(began)).Seconds())
	if err := l.publish(&r.eff); err != nil {
		return err
	}
	l.n.entriesApplied.Notify()
	for _, a := range r.eff.answers {
		delete(l.pending, a.p.token)
		l.n.metrics.stage(optrace.Replicate, a.p, a.p.proposed, start)
		a.p.of.Since(optrace.Apply, start)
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
func (l *loop) commitBatch(r *run) error {
	if ls := l.n.leading.Load(); ls != nil {
		return ls.names.Commit(r.eff.entries, r.batch.Commit)
	}
	return r.batch.Commit()
}

// applyTo applies entries to b. Unless one changes the membership, it modifies nothing but b, eff
// and the machine's scratch memory.
func (l *loop) applyTo(b kv.Batch, entries []*pb.Entry, eff *effects) error {
	for _, e := range entries {
		eff.bytes += int64(len(e.GetData()))
		eff.ownTerm = eff.ownTerm || l.mine && e.GetTerm() == l.hard.GetTerm()
		var err error
		switch {
		case e.GetType() == pb.EntryConfChangeV2:
			err = l.applyChange(b, e, eff)
		case e.GetType() != pb.EntryNormal:
			err = cfs.Errorf("decode log entry", cfs.Unsupported, "unsupported entry type %s", e.GetType())
		case len(e.GetData()) == 0: // a new leader's first entry
			err = fsm.SetApplied(b, e.GetIndex())
		default:
			err = l.applyCommand(b, e, eff)
		}
		if err != nil {
			return fatal(e.GetIndex(), err)
		}
	}
	return nil
}

func (l *loop) applyCommand(b kv.Batch, e *pb.Entry, eff *effects) error {
	ent, err := decodeEntry(e.GetData())
	if err != nil {
		return err
	}
	var p *proposal
	if ent.node == l.n.cfg.NodeID {
		p = l.pending[ent.token]
	}
	var cmd *cfs.Command
	if p != nil {
		cmd = p.cmd
	} else if cmd, err = ent.command(); err != nil {
		return err
	}
	reply, err := l.machine.Apply(b, e.GetIndex(), ent.stampNS, cmd)
	if err != nil {
		return err
	}
	eff.note(cmd, reply)
	// Only the leader has a name index. It is created after a commit, never while a batch is open.
	if ls := l.n.leading.Load(); ls != nil {
		ls.restripe.Note(&l.machine, e.GetIndex(), cmd)
		l.machine.ChangedEntries(func(dir cfs.Ino, name []byte, removed bool) {
			eff.entries = append(eff.entries, nameindex.Change{Dir: dir, Name: string(name), Removed: removed})
		})
	}
	eff.mapChanged, eff.freed = eff.mapChanged || l.machine.ChangedMap(), eff.freed || l.machine.FreedStripes()
	eff.mapEdits.Note(&l.machine)
	if p != nil {
		eff.answers = append(eff.answers, answer{p, reply, e.GetIndex()})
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
			if f.replays = append(f.replays, op.Sess); op.Ino != 0 { // It breaks a lock lease.
				f.locks = append(f.locks, op.Ino)
			}
		}
	}
}

// publish notifies the rest of the node. It runs before the proposals are answered.
func (l *loop) publish(eff *effects) error {
	if eff.removed {
		return ErrRemoved
	}
	if eff.ownTerm && !l.caughtUp {
		l.caughtUp = true
		return l.startLeading()
	}
	if ls := l.n.leading.Load(); ls != nil {
		ls.noteSessions(eff.sessions)
		if len(eff.replays) > 0 {
			if err := ls.host.View(func(r fsm.Reader) error { return ls.replays.load(r, eff.replays...) }); err != nil {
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
