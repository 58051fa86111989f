package raftmeta

import (
	"errors"
	"math"
	"math/rand/v2"
	"path/filepath"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// A recovery skips between one and two times this many log indexes and terms. Map versions and
// inode generations come from the index and lease epochs from the term, and other servers and
// clients may have seen values from entries that the survivor never received.
const (
	skipIndexes = 1 << 38
	skipTerms   = 1 << 16
)

// maxMissedRecoveries bounds how far RecoverOptions.After may lie above the highest count that the
// server has seen. Each recovery uses up a part of the ID spaces, so a typing error must not pass.
const maxMissedRecoveries = 100

// ErrSuperseded is the failure of a voter whose cluster was recovered from another replica. Its
// directory is left as it is.
var ErrSuperseded = errors.New("the cluster was recovered from another replica")

// RecoverOptions are the administrator's choices for Recover.
type RecoverOptions struct {
	// Force allows the recovery of a replica that is known to predate another recovery.
	Force bool
	// After is the number of the cluster's last recovery, if the server may have missed it. The new
	// count, log index, term and ID counters lie above those of that recovery.
	After uint32
}

// Recovered describes the result of Recover.
type Recovered struct {
	Recoveries uint32 // the cluster's recovery count, including this recovery
	LastIndex  uint64 // the last entry of the survivor's log
	Encrypted  bool   // the cluster encrypts its data
}

// Recover makes the stopped replica in cfg.Dir the only voter. It applies the whole log, including
// entries that are not known to be committed, and then calls fsm.Recover.
//
// The result is built in a copy of the state and takes effect when CURRENT is replaced, so a crash
// leaves either the old replica or the recovered one. Recover may be repeated.
//
// Unless opts.Force is set, it returns ErrSuperseded if cfg.Recoveries is above the replica's
// count.
func Recover(cfg Config, opts RecoverOptions) (_ *Recovered, err error) {
	op := "recover " + cfg.Dir
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	switch found, err := HasState(cfg.Dir); {
	case err != nil:
		return nil, err
	case !found:
		return nil, cfs.Errorf(op, cfs.NotFound, "no replica found")
	}
	n, err := loadNode(cfg)
	if err != nil {
		return nil, err
	}
	defer func() {
		n.loop.endStreams()
		err = errors.Join(err, n.release())
	}()
	if n.recoveries < cfg.Recoveries && !opts.Force {
		return nil, cfs.E(op, cfs.Conflict, ErrSuperseded)
	}
	seen := max(n.recoveries, cfg.Recoveries)
	if err := checkAfter(opts.After, seen); err != nil {
		return nil, cfs.E(op, cfs.Invalid, err)
	}
	if err = n.switchToCopy(); err == nil {
		err = n.applyWholeLog()
	}
	if err == nil && n.Map().Identity == (cfs.UUID{}) {
		err = cfs.Errorf("", cfs.Invalid, "the replica is empty: recover from another server")
	}
	if err == nil {
		r := fsm.Recovery{Survivor: fsm.Member{ID: cfg.NodeID, Addr: n.ownAddr()}, Index: n.indexes.last}
		err = n.rewrite(r, n.loop.hard.GetTerm(), max(seen, opts.After))
	}
	if err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	return &Recovered{Recoveries: n.Map().Settings.Recoveries, LastIndex: n.indexes.last, Encrypted: n.encrypted()}, nil
}

// checkAfter rejects a recovery number that lies too far above the last one that is known.
func checkAfter(after, seen uint32) error {
	if after > seen+maxMissedRecoveries {
		return cfs.Errorf("", cfs.Invalid, "recovery number %d is more than %d above %d, the last one that this server has seen",
			after, maxMissedRecoveries, seen)
	}
	return nil
}

// switchToCopy replaces the open store with a checkpoint of it. CURRENT still names the original.
func (n *Node) switchToCopy() error {
	name, err := nextKV(n.cfg.Dir)
	if err != nil {
		return err
	}
	if err := n.state.store.Checkpoint(filepath.Join(n.cfg.Dir, name)); err != nil {
		return err
	}
	store, err := n.openStore(name)
	if err != nil {
		return err
	}
	return n.state.replace(store, name)
}

// rewrite turns the open store into the recovered state, and makes CURRENT name it. r.Index and
// term are the store's log position, and last is the number of the cluster's last recovery.
func (n *Node) rewrite(r fsm.Recovery, term uint64, last uint32) error {
	for final := false; !final; {
		// Each missed recovery is repeated with the largest steps that it can have taken, so the
		// final round starts above it. All step sizes are powers of two.
		round := fsm.Recovery{Survivor: r.Survivor, Random: math.MaxUint64}
		if final = n.Map().Settings.Recoveries >= last; final {
			round.Random, round.Restore = rand.Uint64(), r.Restore
		}
		r.Index += skipIndexes + round.Random%skipIndexes
		term += skipTerms + round.Random%skipTerms
		round.Index, round.StampNS = r.Index, n.cfg.Clock.Now().UnixNano()
		if err := n.updateInSteps(func(state kv.Batch) error { return fsm.Recover(state, round) }); err != nil {
			return err
		}
	}
	if err := n.updateInSteps(func(state kv.Batch) error { return n.renewDataKey(state, r) }); err != nil {
		return err
	}
	if err := n.state.store.Flush(); err != nil {
		return err
	}
	if err := durable.SyncDir(n.cfg.Dir); err != nil {
		return err
	}
	// The next start truncates the log at this index and removes the old state.
	conf := &pb.ConfState{Voters: []uint64{uint64(r.Survivor.ID)}}
	return writeCurrent(n.cfg.Dir, &current{kv: n.state.name, index: r.Index, term: term, conf: conf})
}

// applyWholeLog applies every entry that the state lacks. The lost voters may have committed an
// entry without the survivor learning of it.
func (n *Node) applyWholeLog() error {
	l := n.loop
	for l.applied < n.indexes.last {
		entries, err := l.storage.Entries(l.applied+1, n.indexes.last+1, maxCommittedBytes)
		if err != nil {
			return err
		}
		err = n.updateInSteps(func(b kv.Batch) error { return l.applyTo(b, entries) })
		if err != nil {
			return err
		}
		l.applied = entries[len(entries)-1].GetIndex()
	}
	return nil
}

// NoteRecoveries tells the replica the cluster's recovery count. If the replica predates the last
// recovery, NoteRecoveries stops it and returns Err. That is ErrSuperseded for a voter, and
// ErrRemoved for a replica that has nothing worth keeping.
func (n *Node) NoteRecoveries(count uint32) error {
	if count <= n.recoveries {
		return nil
	}
	n.loop.do(n.loop.obsolete)
	<-n.done
	return n.Err()
}

// obsolete returns the error that stops a replica from before the last recovery.
func (l *loop) obsolete() error {
	if l.n.votes() && l.hard.GetTerm() > 0 {
		return cfs.E("replica in "+l.n.cfg.Dir, cfs.Conflict, ErrSuperseded)
	}
	return ErrRemoved
}

// checkRecoveries denies a request from a replica that has another recovery count. Terms cannot
// separate such replicas: Raft would pass the higher term on in its reply, and the former voters
// could then win an election above it.
func (n *Node) checkRecoveries(op string, count uint32) error {
	if count != n.recoveries {
		return cfs.Errorf(op, cfs.Denied, "the sender's recovery count is %d, but node %d's is %d", count, n.cfg.NodeID, n.recoveries)
	}
	return nil
}
