package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// damagedSuffix marks the directory of a replica with a damaged log. It is kept until the server
	// is a voter again.
	damagedSuffix = ".damaged"
	// The pause after a failed repair doubles from the first value to the second.
	minRepairPause, maxRepairPause = 500 * time.Millisecond, 30 * time.Second
)

// replicaRepair restores a damaged replica from the other voters. The server keeps serving its
// devices meanwhile. Only keepPart calls run.
type replicaRepair struct {
	n     *Node
	cause atomic.Pointer[error] // nil if no damage is known
	// rejoining is set from the removal of a replica with a damaged log until its successor votes.
	rejoining atomic.Bool
}

// possible reports whether there are other voters.
func (r *replicaRepair) possible() bool { return len(r.donors()) > 0 }

// donors returns the other voters as last recorded, or else the other seeds.
func (r *replicaRepair) donors() []string {
	known := r.n.dir.servers()
	if raft := r.n.raft.raft.Load(); len(known) == 0 && raft != nil {
		known = raft.Voters()
	} else if len(known) == 0 {
		known = r.n.cfg.Seeds
	}
	return slices.DeleteFunc(slices.Clone(known), func(addr string) bool { return addr == r.n.addr })
}

func (r *replicaRepair) aside() string { return r.n.raftDir() + damagedSuffix }

// describe returns the damage for the status, or "".
func (r *replicaRepair) describe() string {
	if cause := r.cause.Load(); cause != nil {
		return (*cause).Error()
	}
	if r.rejoining.Load() {
		return "its Raft log was damaged, and it is joining the voters again"
	}
	return ""
}

// open opens the replica. If that finds damage that run can repair, the node has no replica yet.
func (r *replicaRepair) open() error {
	err := r.n.openPart()
	if r.possible() && (errors.Is(err, raftmeta.ErrStateDamaged) || errors.Is(err, raftmeta.ErrLogDamaged)) {
		r.n.log.Error("the replica is corrupt, and will be rebuilt from the other voters", "err", err)
		r.cause.Store(&err)
		return nil
	}
	r.cause.Store(nil)
	return err
}

// run returns when the replica has no damage that can be repaired, or when ctx ends. An error
// stops the server.
func (r *replicaRepair) run(ctx context.Context) error {
	if raft := r.n.raft.raft.Load(); raft != nil && raft.Damage() != nil {
		r.cause.Store(new(raft.Damage()))
	}
	for pause := minRepairPause; r.cause.Load() != nil && r.possible() && ctx.Err() == nil; pause = min(2*pause, maxRepairPause) {
		stopped, err := r.attempt(ctx)
		if stopped {
			if err := r.open(); err != nil {
				return err
			}
		}
		if r.cause.Load() != nil && ctx.Err() == nil {
			r.n.log.Warn("cannot rebuild the replica yet", "err", err)
			ctxtime.Sleep(ctx, pause)
		}
	}
	return r.rejoin(ctx)
}

// attempt tries each other voter once. stopped means that the replica has to be opened again.
func (r *replicaRepair) attempt(ctx context.Context) (stopped bool, err error) {
	n := r.n
	removed := func(v cfs.Node) bool { return v.ID == n.cfg.NodeID && !v.Voter && !v.Learner }
	isLearner := func(v cfs.Node) bool { return v.ID == n.cfg.NodeID && v.Learner }
	if slices.ContainsFunc(n.raft.Map().Nodes, removed) || errors.Is(*r.cause.Load(), raftmeta.ErrLogDamaged) {
		return false, r.leave(ctx)
	}
	cfg, err := n.replicaConfig(nil, nil)
	if err != nil {
		return false, err
	}
	cfg.Pool = n.pools[2] // Raft's heartbeats must not wait behind the transfer.
	for _, addr := range r.donors() {
		failure := raftmeta.Rebuild(ctx, cfg, addr, func() {
			stopped = true
			r.stop()
		})
		switch err = errors.Join(err, failure); {
		case errors.Is(failure, raftmeta.ErrLogDamaged):
			r.cause.Store(&failure)
			return false, failure
		case cfs.KindOf(failure) == cfs.Conflict && slices.ContainsFunc(n.raft.Map().Nodes, isLearner):
			// The node was removed and added again while it could not notice. The voters expect a new
			// replica, and will never send their state to this one.
			return stopped, r.leave(ctx)
		case failure == nil:
			n.log.Info("rebuilt the metadata store", "from", addr)
			return true, nil
		}
	}
	return stopped, err
}

// stop closes the replica if it is open.
func (r *replicaRepair) stop() {
	if raft := r.n.raft.raft.Load(); raft != nil {
		r.n.raft.follow(raft.Map())
		if err := raft.Close(); err != nil {
			r.n.log.Warn("cannot close the replica", "err", err)
		}
		r.n.raft.take(nil)
	}
}

// leave has the leader remove this voter, and only then sets its directory aside.
func (r *replicaRepair) leave(ctx context.Context) error {
	r.stop()
	err := r.ask(ctx, wire.VerbVoterRemove)
	if err != nil && cfs.KindOf(err) != cfs.NotFound {
		return err
	}
	if err := cmp.Or(r.n.remember(r.donors(), true), hostfs.RemoveAll(r.aside())); err != nil {
		return err
	}
	to, rejoin := r.n.raftDir()+removedSuffix, err == nil || errors.Is(*r.cause.Load(), raftmeta.ErrLogDamaged)
	if rejoin { // Otherwise an administrator has removed it.
		to = r.aside()
	}
	if err := hostfs.Rename(r.n.raftDir(), to); err != nil {
		return err
	}
	r.rejoining.Store(rejoin)
	r.cause.Store(nil)
	return durable.SyncDir(r.n.dir.path)
}

// rejoin takes the next step from leave to being a voter again.
func (r *replicaRepair) rejoin(ctx context.Context) error {
	switch raft := r.n.raft.raft.Load(); {
	case !r.rejoining.Load():
	case raft == nil:
		if err := r.ask(ctx, wire.VerbVoterAdd); err != nil {
			r.n.log.Debug("cannot rejoin the voters yet", "err", err)
		}
	case slices.Contains(raft.Voters(), r.n.addr):
		r.n.log.Info("rejoined the voters")
		r.rejoining.Store(false)
		return hostfs.RemoveAll(r.aside())
	}
	return nil
}

// ask sends a membership command about this node to the leader.
func (r *replicaRepair) ask(ctx context.Context, verb wire.Verb) error {
	ctx, cancel := context.WithTimeout(ctx, lostTimeout)
	defer cancel()
	return r.n.leader.callOnce(ctx, wire.OpAdmin, &wirepb.Admin{Verb: uint32(verb), Node: uint32(r.n.cfg.NodeID)}, &wirepb.AdminReply{})
}
