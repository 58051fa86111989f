package raftmeta

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// adminCall is a change that an administrator asks the leader for.
type adminCall struct {
	verb  wire.Verb
	id    cfs.DeviceID
	rate  uint64
	force bool
	text  string
	node  cfs.NodeID // of the verbs of nodes and voters
	other cfs.NodeID
}

// serveAdmin has the leader's duties carry out what they alone may.
func (n *Node) serveAdmin(ctx context.Context, r *wire.Request) (wire.Response, error) {
	var m wirepb.Admin
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if resp, ours, err := n.serveOwn(ctx, &m); ours || err != nil {
		return resp, err
	}
	if wire.Verb(m.Verb) == wire.VerbSlotAssign {
		reply, err := n.assignSlot(ctx, &m)
		return wire.Response{Body: reply}, err
	}
	if carry := n.identityVerb(wire.Verb(m.Verb)); carry != nil {
		reply, err := carry(ctx, &m)
		if err != nil {
			return wire.Response{}, err
		}
		return wire.Response{Body: reply}, nil
	}
	if m.Node > math.MaxUint16 || m.Other > math.MaxUint16 {
		return wire.Response{}, cfs.Errorf("admin", cfs.BadRequest, "node ID %d or %d is out of range", m.Node, m.Other)
	}
	c := &adminCall{verb: wire.Verb(m.Verb), id: cfs.DeviceID(m.Device), rate: m.RateBytes, force: m.Force, text: m.Text,
		node: cfs.NodeID(m.Node), other: cfs.NodeID(m.Other)}
	if !isDeviceVerb(c.verb) && !ofMembers(c.verb) && c.verb != wire.VerbUpgradeFinish && c.verb != wire.VerbRedundancySet && c.verb != wire.VerbReclaimRelease {
		return wire.Response{}, cfs.Errorf("", cfs.Unsupported, "the leader does not support admin verb %d", m.Verb)
	}
	d := n.duties.Load()
	if d == nil {
		return wire.Response{}, n.notLeader("admin")
	}
	var text string
	err := d.loop.Do(ctx, "admin", func(ctx context.Context) (err error) {
		text, err = c.serve(ctx, d)
		return err
	})
	if errors.Is(err, control.ErrStopped) {
		err = n.notLeader("admin")
	}
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: &wirepb.AdminReply{Device: m.Device, Text: text, Level: uint32(n.Map().Level)}}, nil
}

// serve runs in the duties' goroutine. The change is proposed to the end even where
// the caller has gone: what duties propose next is to come after it.
func (c *adminCall) serve(ctx context.Context, d *duties) (text string, err error) {
	switch {
	case ofMembers(c.verb):
		text, err = c.members(ctx, d)
	case c.verb == wire.VerbUpgradeFinish:
		text, err = d.finishUpgrade(ctx)
	case c.verb == wire.VerbRedundancySet:
		text, err = d.setRedundancy(ctx, c.text)
	case c.verb == wire.VerbReclaimRelease:
		text, err = d.releaseReclaim(ctx)
	default:
		text, err = c.changeDevice(ctx, d)
	}
	// A membership change may still take effect, so the caller must not be sent to the next leader.
	if err != nil && ctx.Err() != nil && !ofMembers(c.verb) {
		err = d.n.notLeader("admin")
	}
	if err == nil {
		d.n.log.Info("admin command executed", "result", text)
	}
	return text, err
}

func isDeviceVerb(v wire.Verb) bool {
	return v >= wire.VerbDeviceRemove && v <= wire.VerbJobRate || v == wire.VerbJobRebalance
}

// changeDevice executes a verb that applies to a device or its job.
func (c *adminCall) changeDevice(ctx context.Context, d *duties) (string, error) {
	m := d.withReported(d.n.Map())
	usage, err := d.n.usage()
	if err != nil {
		return "", err
	}
	ops, text, err := c.plan(m, usage)
	if err == nil && len(ops) > 0 {
		err = control.Commit(ctx, d.n.raftLog, ops...)
	}
	return text, err
}

// plan is the operations that carry the call out, and what they do.
func (c *adminCall) plan(m *cfs.Map, usage func(cfs.PGID) cfs.GroupUsage) ([]cfs.Op, string, error) {
	at := slices.IndexFunc(m.Devices, func(v cfs.Device) bool { return v.ID == c.id })
	if at < 0 {
		return nil, "", cfs.Errorf("", cfs.NotFound, "the cluster has no device %s", c.id)
	}
	v, j := m.Devices[at], jobOf(m, c.id)
	switch c.verb {
	case wire.VerbDeviceRemove:
		ops, text, err := c.remove(m, usage, v, j)
		if err == nil {
			err = c.checkRoom(m, usage, ops, "device "+v.ID.String())
		}
		return ops, text, err
	case wire.VerbJobRebalance:
		return startRebalance(m, usage, v, j)
	default:
		return c.change(v, j)
	}
}

// startRebalance replaces the ended job of a device, if any, with a rebalance job.
func startRebalance(m *cfs.Map, usage placement.Usage, v cfs.Device, j *cfs.Job) ([]cfs.Op, string, error) {
	switch {
	case v.Leaving():
		return nil, "", cfs.Errorf("", cfs.Invalid, "device %s is draining or out, and cannot receive data", v.ID)
	case j != nil && (j.State == cfs.JobRunning || j.State == cfs.JobPaused):
		return nil, "", cfs.Errorf("", cfs.Invalid, "the %s of device %s is still %s", j.Kind, v.ID, j.State)
	}
	job := cfs.Job{Device: v.ID, Kind: cfs.JobRebalance, State: cfs.JobRunning}
	job.TotalBytes = placement.RebalanceBytes(m, usage, v.ID)
	return []cfs.Op{{Kind: cfs.OpSetJob, Job: job}}, fmt.Sprintf("rebalance started for device %s", v.ID), nil
}

// checkRoom refuses the drains that ops start if their data does not fit on the other devices.
func (c *adminCall) checkRoom(m *cfs.Map, usage placement.Usage, ops []cfs.Op, what string) error {
	var drained []cfs.DeviceID
	for _, op := range ops {
		if op.Kind == cfs.OpSetJob && op.Job.Kind == cfs.JobDrain {
			drained = append(drained, op.Job.Device)
		}
	}
	if c.force || len(drained) == 0 {
		return nil
	}
	if short := placement.DrainShortage(m, usage, drained...); short.Bytes > 0 {
		return cfs.Errorf("", cfs.NoSpace, "draining %s needs %s: add a device or delete data first, "+
			"or use --force to start a drain that waits for space", what, short)
	}
	return nil
}

// remove drains a device that is there, and gives up one that is not.
func (c *adminCall) remove(m *cfs.Map, usage func(cfs.PGID) cfs.GroupUsage, v cfs.Device, j *cfs.Job) ([]cfs.Op, string, error) {
	if j != nil && v.Draining && j.Kind != cfs.JobRebalance && j.State != cfs.JobCancelled {
		return nil, fmt.Sprintf("the %s of device %s is already %s", j.Kind, v.ID, j.State), nil
	}
	if !v.Leaving() && !c.force && !placement.CanSpare(m, v.ID) {
		return nil, "", cfs.Errorf("", cfs.Invalid, "removing device %s would leave too few devices for redundancy %q: "+
			`add a device first, lower the minimum with "cfs admin redundancy set", or remove it with --force`, v.ID, m.Settings.Redundancy)
	}
	job := cfs.Job{Device: v.ID, Kind: cfs.JobDrain, State: cfs.JobRunning}
	text := fmt.Sprintf("drain started for device %s", v.ID)
	if v.State == cfs.StateDown || v.State == cfs.StateOut {
		v, job.Kind = placement.MarkOut(v), cfs.JobRebuild
		v.Draining = true
		text = fmt.Sprintf("rebuild started for device %s, which is out", v.ID)
	} else {
		v.Draining = true
	}
	job.TotalBytes = placement.JobBytes(m, usage, &job, func(cfs.PGID, int) uint64 { return 0 })
	ops := []cfs.Op{{Kind: cfs.OpSetDevice, Device: v}}
	// One that was given up before is being rebuilt, or has been.
	if j != nil && j.Kind == cfs.JobRebuild && v.State == cfs.StateOut && (j.State == cfs.JobRunning || j.State == cfs.JobPaused || j.State == cfs.JobDone && !placement.Holds(m, usage, v.ID)) {
		return ops, fmt.Sprintf("device %s is now permanently out, and its %s is %s", v.ID, j.Kind, j.State), nil
	}
	return append(ops, cfs.Op{Kind: cfs.OpSetJob, Job: job}), text, nil
}

// change changes a job that has not ended.
func (c *adminCall) change(v cfs.Device, j *cfs.Job) ([]cfs.Op, string, error) {
	if j == nil {
		return nil, "", cfs.Errorf("", cfs.NotFound, "device %s has no job", c.id)
	}
	next := *j
	switch may := j.State == cfs.JobRunning || j.State == cfs.JobPaused; {
	case c.verb == wire.VerbJobPause && j.State == cfs.JobRunning:
		next.State = cfs.JobPaused
	case c.verb == wire.VerbJobResume && j.State == cfs.JobPaused:
		next.State = cfs.JobRunning
	case c.verb == wire.VerbJobCancel && may:
		next.State = cfs.JobCancelled
	case c.verb == wire.VerbJobRate && may:
		next.RateBytes = c.rate
	default:
		return nil, "", cfs.Errorf("", cfs.Invalid, "the %s of device %s is already %s", j.Kind, c.id, j.State)
	}
	ops := []cfs.Op{{Kind: cfs.OpSetJob, Job: next}}
	if next.State == cfs.JobCancelled && v.Draining {
		v.Draining = false
		ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: v})
	}
	text := fmt.Sprintf("the %s of device %s is %s", next.Kind, c.id, next.State)
	if c.verb == wire.VerbJobRate {
		text = fmt.Sprintf("the %s of device %s is limited to %d bytes/s per server", next.Kind, c.id, next.RateBytes)
		if next.RateBytes == 0 {
			text = fmt.Sprintf("the %s of device %s has no rate limit", next.Kind, c.id)
		}
	}
	return ops, text, nil
}
