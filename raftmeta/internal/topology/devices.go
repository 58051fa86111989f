package topology

import (
	"context"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire"
)

// changeDevice executes a verb that applies to a device or its job.
func (s *Service) changeDevice(ctx context.Context, req *Request) (string, error) {
	m := s.withCurrentUsage(s.log.Map())
	usage, err := s.usage()
	if err != nil {
		return "", err
	}
	ops, text, err := req.plan(m, usage)
	if err == nil && req.verb == wire.VerbDeviceRemove {
		err = s.checkRemaining(ctx, req, loss{action: "removing device " + req.device.String(), ops: ops})
	}
	if err == nil && len(ops) > 0 {
		err = control.Commit(ctx, s.log, ops...)
	}
	return text, err
}

// plan returns the operations for a device request, and their description.
func (req *Request) plan(m *cfs.Map, usage placement.Usage) ([]cfs.Op, string, error) {
	at := slices.IndexFunc(m.Devices, func(v cfs.Device) bool { return v.ID == req.device })
	if at < 0 {
		return nil, "", cfs.Errorf("", cfs.NotFound, "the cluster has no device %s", req.device)
	}
	v, j := m.Devices[at], findJob(m, req.device)
	switch req.verb {
	case wire.VerbDeviceRemove:
		ops, text, err := req.planRemoval(m, usage, v, j)
		if err == nil {
			err = req.checkSpace(m, usage, ops, "device "+v.ID.String())
		}
		return ops, text, err
	case wire.VerbJobRebalance:
		return startRebalance(m, usage, v, j)
	default:
		return req.planJobChange(v, j)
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

// checkSpace refuses the drains that ops start if their data does not fit on the other devices.
func (req *Request) checkSpace(m *cfs.Map, usage placement.Usage, ops []cfs.Op, what string) error {
	var drained []cfs.DeviceID
	for _, op := range ops {
		if op.Kind == cfs.OpSetJob && op.Job.Kind == cfs.JobDrain {
			drained = append(drained, op.Job.Device)
		}
	}
	if req.force || len(drained) == 0 {
		return nil
	}
	if short := placement.DrainShortage(m, usage, drained...); short.Bytes > 0 {
		return cfs.Errorf("", cfs.NoSpace, "draining %s needs %s: add a device or delete data first, "+
			"or use --force to start a drain that waits for space", what, short)
	}
	return nil
}

// planRemoval drains a device, or marks it out and rebuilds it if it is down.
func (req *Request) planRemoval(m *cfs.Map, usage placement.Usage, v cfs.Device, j *cfs.Job) ([]cfs.Op, string, error) {
	if j != nil && v.Draining && j.Kind != cfs.JobRebalance && j.State != cfs.JobCancelled {
		return nil, fmt.Sprintf("the %s of device %s is already %s", j.Kind, v.ID, j.State), nil
	}
	if !v.Leaving() && !req.force && !placement.CanSpare(m, v.ID) {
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
	// A device that was already out keeps its rebuild job.
	if j != nil && j.Kind == cfs.JobRebuild && v.State == cfs.StateOut && (j.State == cfs.JobRunning || j.State == cfs.JobPaused || j.State == cfs.JobDone && !placement.Holds(m, usage, v.ID)) {
		return ops, fmt.Sprintf("device %s is now permanently out, and its %s is %s", v.ID, j.Kind, j.State), nil
	}
	return append(ops, cfs.Op{Kind: cfs.OpSetJob, Job: job}), text, nil
}

// planJobChange pauses, resumes, cancels or throttles an active job.
func (req *Request) planJobChange(v cfs.Device, j *cfs.Job) ([]cfs.Op, string, error) {
	if j == nil {
		return nil, "", cfs.Errorf("", cfs.NotFound, "device %s has no job", req.device)
	}
	next := *j
	switch active := j.State == cfs.JobRunning || j.State == cfs.JobPaused; {
	case req.verb == wire.VerbJobPause && j.State == cfs.JobRunning:
		next.State = cfs.JobPaused
	case req.verb == wire.VerbJobResume && j.State == cfs.JobPaused:
		next.State = cfs.JobRunning
	case req.verb == wire.VerbJobCancel && active:
		next.State = cfs.JobCancelled
	case req.verb == wire.VerbJobRate && active:
		next.RateBytes = req.rate
	default:
		return nil, "", cfs.Errorf("", cfs.Invalid, "the %s of device %s is already %s", j.Kind, req.device, j.State)
	}
	ops := []cfs.Op{{Kind: cfs.OpSetJob, Job: next}}
	if next.State == cfs.JobCancelled && v.Draining {
		v.Draining = false
		ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: v})
	}
	text := fmt.Sprintf("the %s of device %s is %s", next.Kind, req.device, next.State)
	if req.verb == wire.VerbJobRate {
		text = fmt.Sprintf("the %s of device %s is limited to %d bytes/s per server", next.Kind, req.device, next.RateBytes)
		if next.RateBytes == 0 {
			text = fmt.Sprintf("the %s of device %s has no rate limit", next.Kind, req.device)
		}
	}
	return ops, text, nil
}

// drainNode starts the removal of every device of a node.
func (s *Service) drainNode(ctx context.Context, req *Request, m *cfs.Map) (string, error) {
	if control.FindNode(m, req.node) == nil {
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d", req.node)
	}
	usage, err := s.usage()
	if err != nil {
		return "", err
	}
	var ops []cfs.Op
	count := 0
	remaining := *m
	remaining.Devices = slices.Clone(m.Devices)
	for i, v := range m.Devices {
		if v.ID.Node() != req.node {
			continue
		}
		// The redundancy check treats the node's earlier devices as removed.
		one := Request{verb: wire.VerbDeviceRemove, device: v.ID, force: req.force}
		more, _, err := one.planRemoval(&remaining, usage, v, findJob(m, v.ID))
		if err != nil {
			return "", err
		}
		remaining.Devices[i].Draining = true
		ops = append(ops, more...)
		count++
	}
	err = req.checkSpace(s.withCurrentUsage(m), usage, ops, fmt.Sprintf("node %d", req.node))
	if err == nil {
		err = s.checkRemaining(ctx, req, loss{action: fmt.Sprintf("draining node %d", req.node), ops: ops})
	}
	if err == nil && len(ops) > 0 {
		err = control.Commit(ctx, s.log, ops...)
	}
	return fmt.Sprintf(`drain started for %d devices of node %d; follow it with "cfs admin job list"`, count, req.node), err
}

// removeNode deletes a stopped node from the map. It must hold no data and must not be a voter.
func (s *Service) removeNode(ctx context.Context, req *Request, m *cfs.Map, r *control.Roster) (string, error) {
	n := control.FindNode(m, req.node)
	if n == nil {
		return "", cfs.Errorf("", cfs.NotFound, "the cluster has no node %d", req.node)
	}
	if r.Find(req.node) != nil {
		return "", cfs.Errorf("", cfs.Invalid, "node %d is a voter: run \"cfs admin voter remove %[1]d\" first", req.node)
	}
	usage, err := s.usage()
	if err != nil {
		return "", err
	}
	for _, v := range m.Devices {
		if v.ID.Node() == req.node && (!v.Leaving() || placement.Holds(m, usage, v.ID)) {
			return "", cfs.Errorf("", cfs.Invalid, "device %s is still in use: run \"cfs admin node drain %d --wait\" first", v.ID, req.node)
		}
	}
	if n.State == cfs.StateUp || n.State == cfs.StateSuspect {
		return "", cfs.Errorf("", cfs.Busy, "node %d is running: stop it first", req.node)
	}
	if err := s.dropGroups(ctx, usage); err != nil { // A finished drain leaves empty groups.
		return "", err
	}
	if err := control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpRemoveNode, Node: *n}); err != nil {
		return "", cfs.Errorf("", cfs.KindOf(err), "placement groups still use devices of node %d; try again later (%w)", req.node, err)
	}
	s.mu.Lock()
	delete(s.heartbeats, req.node)
	s.mu.Unlock()
	return fmt.Sprintf("node %d was removed from the cluster", req.node), nil
}
