package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// sessionSyncTime is added to the timeout of a request that waits for all sessions. A dead session
// delays such a request until it expires, and an election starts that wait again.
const sessionSyncTime = 30 * time.Second

// Volume describes a volume. Its usage and its quota include nested volumes.
type Volume struct {
	ID          cfs.VolumeID `json:"id"`
	Parent      cfs.VolumeID `json:"parent"` // 0 for the root volume too
	Path        string       `json:"path"`
	Ino         cfs.Ino      `json:"ino"`   // of its root directory
	State       string       `json:"state"` // "ready", "converting", "removing" or "removed"
	UsedBytes   uint64       `json:"used_bytes"`
	UsedInodes  uint64       `json:"used_inodes"`
	QuotaBytes  uint64       `json:"quota_bytes"`  // 0 if there is no limit
	QuotaInodes uint64       `json:"quota_inodes"` // 0 if there is no limit
	Snapshots   uint32       `json:"snapshots"`    // of its own directories
	// Scratch is set if the snapshots and file backups of the directories above it leave it out.
	Scratch bool `json:"scratch"`
	// InheritsQuotas is set if the user and group quotas above it count its files, as after a grant.
	InheritsQuotas bool `json:"inherits_quotas"`
}

func newVolume(v *cfs.Volume) *Volume {
	return &Volume{
		ID: v.ID, Parent: v.Parent, Path: v.Path, Ino: v.Root, State: v.State.String(), UsedBytes: v.Bytes, UsedInodes: v.Inodes,
		QuotaBytes: v.Quota.Bytes, QuotaInodes: v.Quota.Inodes, Snapshots: v.Snapshots, Scratch: v.ScratchSince != 0, InheritsQuotas: v.Inherits,
	}
}

// awaitVolumes returns an error unless the cluster supports volumes. It waits up to the timeout for
// a new cluster to form, or for an upgraded one to index its files.
func (c *Client) awaitVolumes(ctx context.Context) error {
	for start := time.Now(); ; {
		err := c.checkVolumes(ctx)
		if !errors.Is(err, cfs.Busy) || time.Since(start) > c.conn().Config().Timeout {
			return err
		}
		if err := conn.Sleep(ctx, conn.RetryPause); err != nil {
			return err
		}
	}
}

func (c *Client) checkVolumes(ctx context.Context) error {
	switch m, err := c.conn().BriefMap(ctx); {
	case err != nil:
		return err
	case !slices.ContainsFunc(m.Nodes, func(n cfs.Node) bool { return n.Addr != "" }):
		return cfs.Errorf("", cfs.Busy, "the cluster is still forming")
	case m.Level < cfs.LevelVolumes:
		return cfs.Errorf("", cfs.Unsupported, "volumes, snapshots and scans need feature level %d, but the cluster is at level %d: "+
			`upgrade every server, then run "cfs admin upgrade finish"`, cfs.LevelVolumes, m.Level)
	}
	_, err := c.volumeByID(ctx, 0)
	if errors.Is(err, cfs.Busy) {
		return cfs.Errorf("", cfs.Busy, "the cluster is still indexing its files after the upgrade: try again later, or raise the timeout")
	}
	return err
}

// volumeByID returns nil if there is no such volume.
func (c *Client) volumeByID(ctx context.Context, id cfs.VolumeID) (*cfs.Volume, error) {
	a, err := c.conn().Query(ctx, &cfs.Query{Kind: cfs.QueryVolumes, Off: uint64(id), Limit: 1})
	if err != nil || len(a.Volumes) == 0 || a.Volumes[0].ID != id {
		return nil, err
	}
	return &a.Volumes[0], nil
}

// volumeAt returns the volume whose root is at a path. The error is of kind cfs.Invalid for any
// other directory.
func (c *Client) volumeAt(ctx context.Context, name string) (*cfs.Volume, error) {
	dir, err := c.liveDir(ctx, name)
	if err != nil {
		return nil, err
	}
	v, err := c.volumeByID(ctx, dir.Volume)
	if err == nil && (v == nil || v.Root != dir.Ino) {
		return nil, cfs.Errorf("", cfs.Invalid, `%q is not a volume: see "cfs admin volume list"`, name)
	}
	return v, err
}

// Volume returns the volume whose root is at a path. The error is of kind cfs.Invalid if the
// directory is not a volume.
func (c *Client) Volume(ctx context.Context, dir string) (*Volume, error) {
	v, err := c.volumeAt(ctx, dir)
	if err != nil {
		return nil, err
	}
	return newVolume(v), nil
}

// Volumes returns the volume that contains a directory and all volumes below that directory,
// ordered by path. For "/" that is every volume.
func (c *Client) Volumes(ctx context.Context, dir string) ([]Volume, error) {
	attr, err := c.liveDir(ctx, dir)
	if err != nil {
		return nil, err
	}
	volumes := []Volume{}
	err = c.eachVolume(ctx, func(v *cfs.Volume) {
		if v.ID == attr.Volume || isBelow(v.Path, path.Clean(dir)) {
			volumes = append(volumes, *newVolume(v))
		}
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(volumes, func(a, b Volume) int { return cmp.Compare(a.Path, b.Path) })
	return volumes, nil
}

func (c *Client) eachVolume(ctx context.Context, fn func(*cfs.Volume)) error {
	for q := (&cfs.Query{Kind: cfs.QueryVolumes}); ; {
		a, err := c.conn().Query(ctx, q)
		if err != nil {
			return err
		}
		for _, v := range a.Volumes {
			q.Off = uint64(v.ID) + 1
			fn(&v)
		}
		if !a.More || len(a.Volumes) == 0 {
			return nil
		}
	}
}

// CreateVolume makes a directory a volume. It creates a missing directory, but not its parent, with
// owner root and mode 0755. An existing tree is converted in the background, and its usage is
// complete once the state is "ready". If the directory is a volume, the error is of kind
// cfs.Exists.
func (c *Client) CreateVolume(ctx context.Context, dir string, quota cfs.Quota, opt Options) (*Volume, error) {
	return c.CreateVolumeWith(ctx, dir, VolumeSpec{Quota: quota}, opt)
}

// VolumeSpec describes a new volume; see Volume.
type VolumeSpec struct {
	Quota                   cfs.Quota
	Scratch, InheritsQuotas bool
}

func (s VolumeSpec) op() ops.SetVolume {
	op := ops.SetVolume{Create: true, Quota: s.Quota}
	if s.Scratch {
		op.Flags |= cfs.VolumeScratch
	}
	if s.InheritsQuotas {
		op.Flags |= cfs.VolumeInherits
	}
	return op
}

// CreateVolumeWith is CreateVolume with further properties. For a scratch volume the directory must
// be empty, or the error is of kind cfs.NotEmpty. It may then be a volume already, which keeps the
// limits that the quota does not set.
func (c *Client) CreateVolumeWith(ctx context.Context, dir string, spec VolumeSpec, opt Options) (*Volume, error) {
	op := spec.op()
	if op.Flags != 0 { // An older leader would ignore them.
		if err := c.checkLevel(ctx, "scratch and inheriting volumes", cfs.LevelPolicies); err != nil {
			return nil, err
		}
	}
	exists := cfs.Errorf("", cfs.Exists, `%q is already a volume: change its quota with "cfs admin volume set"`, dir)
	attr, err := c.liveDir(ctx, dir)
	if errors.Is(err, cfs.NotFound) {
		attr, err = c.liveDir(ctx, path.Dir(path.Clean(dir)))
		op.Parent, op.Name = attr.Ino, path.Base(path.Clean(dir))
	} else {
		op.Root = attr.Ino
	}
	if err != nil {
		return nil, err
	}
	if v, err := c.volumeByID(ctx, attr.Volume); err != nil {
		return nil, err
	} else if v != nil && v.Root == op.Root {
		if op.Flags&cfs.VolumeScratch == 0 || v.ScratchSince != 0 {
			return nil, exists
		}
		op.Create, op.Quota = false, cfs.Quota{Bytes: cmp.Or(op.Quota.Bytes, v.Quota.Bytes), Inodes: cmp.Or(op.Quota.Inodes, v.Quota.Inodes)}
	}
	if err := c.changeVolumes(ctx, dir, exists, op.Op()); err != nil {
		return nil, err
	}
	v, err := c.volumeAt(ctx, dir)
	if err == nil && opt.Wait && v.State != cfs.VolumeReady {
		if err = c.waitVolume(ctx, v, opt); err == nil {
			v, err = c.volumeAt(ctx, dir)
		}
	}
	if err != nil {
		return nil, err
	}
	return newVolume(v), nil
}

// SetQuota replaces both limits of a volume's quota. All clients apply it when the call returns. A
// quota below the usage deletes nothing, and only stops growth.
func (c *Client) SetQuota(ctx context.Context, dir string, quota cfs.Quota) (*Volume, error) {
	v, err := c.volumeAt(ctx, dir)
	if err != nil {
		return nil, err
	}
	if err := c.changeVolumes(ctx, dir, nil, ops.SetVolume{Root: v.Root, Quota: quota}.Op()); err != nil {
		return nil, err
	}
	return c.Volume(ctx, dir)
}

// RemoveVolume makes a volume an ordinary directory of its parent volume, in the background. It
// keeps all files. The volume must have no snapshots.
func (c *Client) RemoveVolume(ctx context.Context, dir string, opt Options) (*Volume, error) {
	v, err := c.volumeAt(ctx, dir)
	if err != nil {
		return nil, err
	}
	if v.State != cfs.VolumeRemoving {
		if err := c.changeVolumes(ctx, dir, nil, cfs.Op{Kind: cfs.OpRemoveVolume, Ino: v.Root}); err != nil {
			return nil, err
		}
	}
	left, err := c.volumeByID(ctx, v.ID)
	switch {
	case err != nil:
		return nil, err
	case left != nil && !opt.Wait:
		return newVolume(left), nil
	case left != nil:
		if err := c.waitVolume(ctx, left, opt); err != nil {
			return nil, err
		}
	}
	removed := newVolume(v)
	removed.State = "removed"
	return removed, nil
}

// waitVolume waits until a volume is ready or gone, and all clients know that.
func (c *Client) waitVolume(ctx context.Context, v *cfs.Volume, opt Options) error {
	outage := c.conn().NewOutage()
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, c.conn().Config().PollInterval) {
		switch now, err := c.volumeByID(ctx, v.ID); {
		case err != nil:
			if err := outage.Pause(ctx, err); err != nil {
				return err
			}
		case now == nil || now.State == cfs.VolumeReady:
			return c.changeVolumes(ctx, v.Path, nil)
		default:
			outage.Reset()
			opt.report(Progress{Text: fmt.Sprintf("%v %q: %d inodes in the volume", now.State, now.Path, now.Inodes)})
			if err := conn.Sleep(ctx, pause); err != nil {
				return err
			}
		}
	}
}

// changeVolumes sends at most one operation on the directory at a path to the leader. The caller
// has checked that its effect is not there yet. If the leader finds the effect, changeVolumes
// returns lostRace, unless an earlier attempt may have caused it.
func (c *Client) changeVolumes(ctx context.Context, dir string, lostRace error, ops ...cfs.Op) error {
	var reply wirepb.Reply
	timeout := c.conn().Config().Timeout + sessionSyncTime
	retried, err := c.conn().CallLeaderWithin(ctx, timeout, wire.OpVolumes, wire.CommandToPB(&cfs.Command{Ops: ops}), &reply)
	switch {
	case err != nil:
		return cfs.Errorf("", cfs.KindOf(err), "%q: %w", dir, err)
	case cfs.Kind(reply.Kind) != cfs.KindOK && !retried:
		return lostRace
	}
	return nil
}
