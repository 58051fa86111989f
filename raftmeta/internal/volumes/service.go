package volumes

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
)

// Log is what the service needs of the leader.
type Log interface {
	control.Log
	// Execute commits a session's command, after recalling the leases that conflict with it.
	Execute(ctx context.Context, c *cfs.Command) (*cfs.Reply, error)
	// SyncSessions returns when every client has committed its dirty data and has the current map.
	SyncSessions(ctx context.Context) error
}

// Config configures a Service. All fields are required.
type Config struct {
	Time           func() clustertime.Reading
	PollInterval   time.Duration // between checks for due schedules and finished conversions
	SessionTimeout time.Duration // bounds the cleanup of the service's own sessions
	Mounts         func() Mounts
	Metrics        *Metrics
	Logger         *slog.Logger
}

// Service manages volumes during one term. It is safe for concurrent use.
type Service struct {
	log Log
	cfg Config

	schedulesChanged atomic.Bool // since Run last read them
	// failures are those of the last run of the schedules. They need not be replicated, because a
	// new leader runs the schedules at once.
	failures atomic.Pointer[[]scheduleFailure]
	overdue  atomic.Pointer[[]overdueSnapshot] // the same
}

// New returns a service. The caller starts Run.
func New(log Log, cfg Config) *Service { return &Service{log: log, cfg: cfg} }

// Serve changes a volume, a snapshot or a schedule. The request is a command with one
// operation, or with none to wait until all sessions know the current volumes.
//
// A request may be repeated. If its effect is already there, the reply has the kind Exists or
// NotFound, and the caller decides whether that is an error.
func (s *Service) Serve(ctx context.Context, c *cfs.Command) (*cfs.Reply, error) {
	switch len(c.Ops) {
	case 0:
		return &cfs.Reply{}, s.log.SyncSessions(ctx)
	case 1:
		if err := control.CheckLevel(c, s.log.Map().Level); err != nil {
			return nil, err
		}
		return s.changeVolumes(ctx, &c.Ops[0])
	}
	return nil, cfs.Errorf("volumes", cfs.BadRequest, "%d operations exceed the limit of 1", len(c.Ops))
}

// volumeDirMode is the mode of a directory that is created for a new volume.
const volumeDirMode = cfs.ModeDir | 0o755

// changeVolumes executes a request. It copies only the fields that an administrator may set.
func (s *Service) changeVolumes(ctx context.Context, req *cfs.Op) (reply *cfs.Reply, err error) {
	op := cfs.Op{Kind: req.Kind, Ino: req.Ino}
	switch op.Kind {
	case cfs.OpSetVolume:
		asked := ops.AsSetVolume(req)
		v := ops.SetVolume{Root: asked.Root, Quota: asked.Quota, Create: asked.Create, Flags: asked.Flags & (cfs.VolumeScratch | cfs.VolumeInherits)}
		if v.Root == 0 && v.Create {
			if v.Root, err = s.ensureDir(ctx, asked.Parent, asked.Name); err != nil {
				return nil, err
			}
		}
		op = v.Op()
	case cfs.OpSetOwnerQuota:
		op = ops.AsSetOwnerQuota(req).Op()
	case cfs.OpRemoveVolume:
	case cfs.OpCreateSnapshot:
		op.Name = req.Name
		if err := s.log.SyncSessions(ctx); err != nil {
			return nil, err
		}
	case cfs.OpDeleteSnapshot:
		op.Name = req.Name
		defer s.schedulesChanged.Store(true) // It may have been overdue.
	case cfs.OpSetSchedule:
		op = ops.AsSetSchedule(req).Op()
		defer s.schedulesChanged.Store(true)
	default:
		return nil, cfs.Errorf("volumes", cfs.BadRequest, "operation %v does not change a volume or snapshot", op.Kind)
	}
	if reply, err = s.proposeVolumeOp(ctx, op); err != nil {
		return nil, err
	}
	if reply.Kind == cfs.KindOK {
		s.cfg.Logger.Info("admin command executed", "op", op.Kind.String(), "ino", uint64(op.Ino), "name", op.Name)
	}
	if op.Kind == cfs.OpSetVolume || op.Kind == cfs.OpRemoveVolume || op.Kind == cfs.OpSetOwnerQuota {
		err = s.log.SyncSessions(ctx)
	}
	return reply, err
}

// proposeVolumeOp proposes op, and returns an error unless the effect of op is there afterwards.
func (s *Service) proposeVolumeOp(ctx context.Context, op cfs.Op) (*cfs.Reply, error) {
	reply, err := s.log.Propose(ctx, op)
	if err != nil {
		return nil, err
	}
	removesSchedule := op.Kind == cfs.OpSetSchedule && ops.AsSetSchedule(&op).Keep == 0
	removes := removesSchedule || op.Kind == cfs.OpRemoveVolume || op.Kind == cfs.OpDeleteSnapshot
	if k := reply.Kind; k == cfs.KindOK || k == cfs.Exists || k == cfs.NotFound && removes {
		return reply, nil
	}
	return nil, ExplainRejection(op.Kind, reply.Kind)
}

// ExplainRejection returns the error for the state machine's rejection of a volume operation.
func ExplainRejection(op cfs.OpKind, k cfs.Kind) error {
	type rejection struct {
		op   cfs.OpKind
		kind cfs.Kind
	}
	const wait = `wait until "cfs admin volume list" shows all volumes as ready`
	switch (rejection{op, k}) {
	case rejection{cfs.OpSetVolume, cfs.NotFound}:
		return cfs.Errorf("", k, `not a volume: make it one with "cfs admin volume create"`)
	case rejection{cfs.OpSetVolume, cfs.NotEmpty}:
		return cfs.Errorf("", k, "only an empty directory can become a scratch volume: create a new one, and move the files there")
	case rejection{cfs.OpSetVolume, cfs.Invalid}:
		return cfs.Errorf("", k, "the root directory cannot be a scratch volume")
	case rejection{cfs.OpSetVolume, cfs.NoSpace}:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d volumes: remove one first", cfs.MaxVolumes)
	case rejection{cfs.OpSetVolume, cfs.Loop}:
		return cfs.Errorf("", cfs.TooBig, "volumes cannot be nested more than %d deep: remove an enclosing volume first", cfs.MaxVolumeDepth)
	case rejection{cfs.OpSetVolume, cfs.Busy}, rejection{cfs.OpRemoveVolume, cfs.Busy}, rejection{cfs.OpCreateSnapshot, cfs.Busy}:
		return cfs.Errorf("", k, "a volume is being converted or removed: %s", wait)
	case rejection{cfs.OpRemoveVolume, cfs.NotEmpty}:
		return cfs.Errorf("", k, `the volume has snapshots: delete them first (see "cfs admin snapshot list")`)
	case rejection{cfs.OpRemoveVolume, cfs.Locked}:
		return cfs.Errorf("", cfs.Busy, `a grant has the volume: change or remove it first (see "cfs admin grant list")`)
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
func (s *Service) ensureDir(ctx context.Context, parent cfs.Ino, name string) (cfs.Ino, error) {
	const what = "create the directory"
	var reply *cfs.Reply
	err := control.InSession(ctx, s.log, "cfs admin volume create", s.cfg.SessionTimeout, func(session cfs.SessionID) (err error) {
		reply, err = s.log.Execute(ctx, &cfs.Command{Session: session, Seq: 1, Ops: []cfs.Op{
			{Kind: cfs.OpCreate, Dir: parent, Name: name, Exclusive: true, Attr: cfs.Attr{Mode: volumeDirMode}},
		}})
		return err
	})
	switch {
	case err != nil:
		return 0, err
	case reply.Kind == cfs.KindOK:
		return reply.Results[0].Attr.Ino, nil
	case reply.Kind != cfs.Exists:
		return 0, cfs.E(what, reply.Kind, nil)
	}
	a, err := control.Query(s.log, &cfs.Query{Kind: cfs.QueryLookup, Dir: parent, Name: name})
	if err != nil {
		return 0, err
	}
	return a.Attr.Ino, nil
}

// List returns all volumes, or none while the state does not have them yet.
func List(log control.Log) (all []cfs.Volume, err error) {
	if log.Map().Level < cfs.LevelVolumes {
		return nil, nil
	}
	for q := (&cfs.Query{Kind: cfs.QueryVolumes}); ; q.Off = uint64(all[len(all)-1].ID) + 1 {
		a, err := control.Query(log, q)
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
