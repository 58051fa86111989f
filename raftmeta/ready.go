package raftmeta

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/internal/optrace"
)

// ready handles Raft's output. A leader sends its entries before it syncs them, because it counts
// itself only after Advance. A follower sends only durable votes and acknowledgements.
func (l *loop) ready() error {
	rd := l.raft.Ready()
	if rd.SoftState != nil {
		l.softState(rd.SoftState)
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		l.hard, l.hardDirty = rd.HardState, true
		l.publishIndexes() // before others hear of a commit: see confirm
		l.n.metrics.term.Set(float64(rd.HardState.GetTerm()))
		if now := l.n.lead.Load(); now.term != rd.HardState.GetTerm() {
			l.n.lead.Store(&leadership{leader: now.leader, mine: now.mine, term: rd.HardState.GetTerm()})
		}
	}
	if len(rd.Entries) > 0 {
		l.n.indexes.end.Store(rd.Entries[len(rd.Entries)-1].GetIndex())
	}
	handle := l.readyFollower
	if l.mayCommitMembership(&rd) {
		rd.MustSync = true
	} else if l.mine {
		handle = l.readyLeader
	}
	if err := handle(&rd); err != nil {
		return err
	}
	for _, rs := range rd.ReadStates {
		if l.round.confirmed(rs, l.applied) {
			l.confirmed(l.round.began)
		}
	}
	l.raft.Advance(rd)
	return nil
}

// readyLeader answers committed commands before it syncs new ones, and stages the new ones during
// the sync.
func (l *loop) readyLeader(rd *raft.Ready) error {
	l.send(rd.Messages)
	committed := rd.CommittedEntries
	if !commitsUnsaved(rd) {
		if err := l.apply(committed); err != nil {
			return err
		}
		committed = nil
	}
	if err := l.save(rd, rd.Entries); err != nil {
		return err
	}
	return l.apply(committed)
}

// readyFollower syncs before it sends or applies anything, and stages committed entries meanwhile.
func (l *loop) readyFollower(rd *raft.Ready) error {
	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := l.install(rd.Snapshot); err != nil {
			return err
		}
	}
	if err := l.save(rd, rd.CommittedEntries); err != nil {
		return err
	}
	l.send(rd.Messages)
	return l.apply(rd.CommittedEntries)
}

// mayCommitMembership reports whether the commit index may have passed a change of the membership.
// It must then be durable before anyone hears of it, also on a leader: a removed voter stops, so
// a voter that is left alone could not learn the index again.
func (l *loop) mayCommitMembership(rd *raft.Ready) bool {
	c := rd.CommittedEntries
	if len(c) == 0 || !l.hardDirty {
		return false
	}
	// Raft returns a long run of committed entries in parts.
	return c[len(c)-1].GetIndex() < l.hard.GetCommit() || slices.ContainsFunc(c, changesMembership)
}

func changesMembership(e *pb.Entry) bool { return e.GetType() != pb.EntryNormal }

// commitsUnsaved reports whether rd commits entries that it has yet to write to the log. The state
// must never be ahead of the log.
func commitsUnsaved(rd *raft.Ready) bool {
	c := rd.CommittedEntries
	return len(c) > 0 && len(rd.Entries) > 0 && c[len(c)-1].GetIndex() >= rd.Entries[0].GetIndex()
}

// save makes the new entries and the hard state durable, and stages next while it waits for the
// disk. A new commit index alone usually causes no write: Raft learns it again after a restart.
func (l *loop) save(rd *raft.Ready, next []*pb.Entry) error {
	if rd.MustSync {
		var hs *pb.HardState
		if l.hardDirty {
			hs = l.hard
		}
		began := time.Now()
		if err := l.wal.Append(hs, nil, rd.Entries, false); err != nil {
			return err
		}
		l.stage(next)
		if err := l.wal.Append(nil, nil, nil, true); err != nil {
			return err
		}
		l.syncTime += time.Since(began)
		for _, p := range l.unsynced {
			p.of.Since(optrace.Sync, began)
		}
		clear(l.unsynced)
		l.unsynced = l.unsynced[:0]
		l.hardDirty = false
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		if err := l.storage.SetHardState(rd.HardState); err != nil {
			return err
		}
	}
	return l.storage.Append(rd.Entries)
}

// saveHardState writes the hard state if the log lacks it.
func (l *loop) saveHardState(sync bool) error {
	if !l.hardDirty {
		return nil
	}
	l.hardDirty = false
	return l.wal.Append(l.hard, nil, nil, sync)
}
