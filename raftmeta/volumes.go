package raftmeta

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// volumeDirMode is the mode of a directory that is created for a new volume.
const volumeDirMode = cfs.ModeDir | 0o755

// serveVolumes changes a volume, a snapshot or a schedule. The request is a command with one
// operation, or with none to wait until all sessions know the current volumes.
//
// A request may be repeated. If its effect is already there, the reply has the kind Exists or
// NotFound, and the caller decides whether that is an error.
func (n *Node) serveVolumes(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var m wirepb.Command
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	c, err := wire.CommandFromPB(&m)
	if err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, "volumes"); err != nil {
		return wire.Response{}, err
	}
	d := n.duties.Load()
	if d == nil {
		return wire.Response{}, n.notLeader("volumes")
	}
	reply := &cfs.Reply{}
	switch len(c.Ops) {
	case 0:
		err = n.syncSessions(ctx)
	case 1:
		if err = control.CheckLevel(c, n.Map().Level); err == nil {
			reply, err = d.changeVolumes(ctx, &c.Ops[0])
		}
	default:
		err = cfs.Errorf("volumes", cfs.BadRequest, "%d operations exceed the limit of 1", len(c.Ops))
	}
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: wire.ReplyToPB(reply)}, nil
}

// changeVolumes executes a request. It copies only the fields that an administrator may set.
func (d *duties) changeVolumes(ctx context.Context, req *cfs.Op) (reply *cfs.Reply, err error) {
	n, op := d.n, cfs.Op{Kind: req.Kind, Ino: req.Ino}
	switch op.Kind {
	case cfs.OpSetVolume:
		op.Quota, op.Exclusive = req.Quota, req.Exclusive
		if op.Ino == 0 && op.Exclusive {
			if op.Ino, err = n.ensureDir(ctx, req.Dir, req.Name); err != nil {
				return nil, err
			}
		}
	case cfs.OpRemoveVolume:
	case cfs.OpCreateSnapshot:
		op.Name = req.Name
		if err := n.syncSessions(ctx); err != nil {
			return nil, err
		}
	case cfs.OpDeleteSnapshot:
		op.Name = req.Name
	case cfs.OpSetSchedule:
		op.Name, op.Index, op.Flags = req.Name, req.Index, req.Flags
		defer d.schedulesChanged.Store(true)
	default:
		return nil, cfs.Errorf("volumes", cfs.BadRequest, "operation %v does not change a volume or snapshot", op.Kind)
	}
	if reply, err = n.proposeVolumeOp(ctx, op); err != nil {
		return nil, err
	}
	if reply.Kind == cfs.KindOK {
		n.log.Info("admin command executed", "op", op.Kind.String(), "ino", uint64(op.Ino), "name", op.Name)
	}
	if op.Kind == cfs.OpSetVolume || op.Kind == cfs.OpRemoveVolume {
		err = n.syncSessions(ctx)
	}
	return reply, err
}

// proposeVolumeOp proposes op, and returns an error unless the effect of op is there afterwards.
func (n *Node) proposeVolumeOp(ctx context.Context, op cfs.Op) (*cfs.Reply, error) {
	reply, err := n.own(ctx, op)
	if err != nil {
		return nil, err
	}
	removes := op.Kind == cfs.OpRemoveVolume || op.Kind == cfs.OpDeleteSnapshot || op.Kind == cfs.OpSetSchedule && op.Flags == 0
	if k := reply.Kind; k == cfs.KindOK || k == cfs.Exists || k == cfs.NotFound && removes {
		return reply, nil
	}
	return nil, explainRejection(op.Kind, reply.Kind)
}

// explainRejection returns the error for the state machine's rejection of a volume operation.
func explainRejection(op cfs.OpKind, k cfs.Kind) error {
	type rejection struct {
		op   cfs.OpKind
		kind cfs.Kind
	}
	const wait = `wait until "cfs admin volume list" shows all volumes as ready`
	switch (rejection{op, k}) {
	case rejection{cfs.OpSetVolume, cfs.NotFound}:
		return cfs.Errorf("", k, `not a volume: make it one with "cfs admin volume create"`)
	case rejection{cfs.OpSetVolume, cfs.NoSpace}:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d volumes: remove one first", cfs.MaxVolumes)
	case rejection{cfs.OpSetVolume, cfs.Loop}:
		return cfs.Errorf("", cfs.TooBig, "volumes cannot be nested more than %d deep: remove an enclosing volume first", cfs.MaxVolumeDepth)
	case rejection{cfs.OpSetVolume, cfs.Busy}, rejection{cfs.OpRemoveVolume, cfs.Busy}, rejection{cfs.OpCreateSnapshot, cfs.Busy}:
		return cfs.Errorf("", k, "a volume is being converted or removed: %s", wait)
	case rejection{cfs.OpRemoveVolume, cfs.NotEmpty}:
		return cfs.Errorf("", k, `the volume has snapshots: delete them first (see "cfs admin snapshot list")`)
	case rejection{cfs.OpRemoveVolume, cfs.Invalid}:
		return cfs.Errorf("", k, `the root volume cannot be removed: to lift its quota, use "cfs admin volume set"`)
	case rejection{cfs.OpCreateSnapshot, cfs.Conflict}:
		return cfs.Errorf("", k, "the directory has an entry named %s: rename it first", cfs.SnapshotsDirName)
	case rejection{cfs.OpCreateSnapshot, cfs.NoSpace}:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d snapshots: delete one first", cfs.MaxSnapshots)
	case rejection{cfs.OpSetSchedule, cfs.NoSpace}:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d schedules: remove one first", cfs.MaxSchedules)
	}
	if k == cfs.Stale || k == cfs.NotFound {
		return cfs.Errorf("", cfs.NotFound, "the directory has been removed")
	}
	return cfs.E("", k, nil)
}

// ensureDir returns the inode of a name, which it first creates as a directory if it is missing.
// Only a session can create one, so the leader opens a session for that one command.
func (n *Node) ensureDir(ctx context.Context, parent cfs.Ino, name string) (_ cfs.Ino, err error) {
	const what = "create the directory"
	opened, err := n.own(ctx, cfs.Op{Kind: cfs.OpOpenSession, Name: "cfs admin volume create"})
	if err != nil {
		return 0, err
	}
	if opened.Kind != cfs.KindOK {
		return 0, cfs.E(what, opened.Kind, nil)
	}
	session := opened.Results[0].Session
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.cfg.SessionTimeout)
		defer cancel()
		if endErr := control.CommitAs(ctx, n.raftLog, "end session", cfs.Op{Kind: cfs.OpExpireSession, Sess: session}); err == nil {
			err = endErr
		}
	}()
	mkdir := &cfs.Command{Session: session, Seq: 1, Ops: []cfs.Op{
		{Kind: cfs.OpCreate, Dir: parent, Name: name, Exclusive: true, Attr: cfs.Attr{Mode: volumeDirMode}},
	}}
	body, err := proto.Marshal(wire.CommandToPB(mkdir))
	if err != nil {
		return 0, cfs.E(what, cfs.BadRequest, err)
	}
	reply, err := n.command(ctx, mkdir, body)
	switch {
	case err != nil:
		return 0, err
	case reply.Kind == cfs.KindOK:
		return reply.Results[0].Attr.Ino, nil
	case reply.Kind != cfs.Exists:
		return 0, cfs.E(what, reply.Kind, nil)
	}
	a, err := control.Query(n.raftLog, &cfs.Query{Kind: cfs.QueryLookup, Dir: parent, Name: name})
	if err != nil {
		return 0, err
	}
	return a.Attr.Ino, nil
}

// readVolumes returns all volumes, or none while the state does not have them yet.
func (n *Node) readVolumes() (all []cfs.Volume, err error) {
	if n.Map().Level < cfs.LevelVolumes {
		return nil, nil
	}
	for q := (&cfs.Query{Kind: cfs.QueryVolumes}); ; q.Off = uint64(all[len(all)-1].ID) + 1 {
		a, err := control.Query(n.raftLog, q)
		if errors.Is(err, cfs.Busy) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if all = append(all, a.Volumes...); !a.More || len(a.Volumes) == 0 {
			return all, nil
		}
	}
}

// exposeSnapshots withholds the lease on the listing of a directory with snapshots from an older
// client, which would conclude from the listing that cfs.SnapshotsDirName does not exist.
func exposeSnapshots(q *cfs.Query, a *cfs.Answer, p *wire.Peer) {
	if q.Kind == cfs.QueryReadDir && a.Attr.HasSnapshots && p != nil && p.Levels.Max < cfs.LevelVolumes {
		a.Leased, a.Ahead = false, nil
	}
}
