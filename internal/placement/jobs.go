package placement

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// Filled returns the bytes that a filling slot already has.
type Filled = func(pg cfs.PGID, slot int) uint64

// Event is the reason for a change to a job, as a log message.
type Event string

// The events.
const (
	Started    Event = "job started"
	Progressed Event = "job progressed"
	Limited    Event = "job recorded the space that it leaves free"
	Finished   Event = "job finished"
	Returned   Event = "job finished because the device returned"
	Cancelled  Event = "job cancelled because the device is being removed"
)

// JobChange is a new state of a device's job.
type JobChange struct {
	Job   cfs.Job
	Event Event
	// Removed is the device, if the change ends its drain.
	Removed *cfs.Device
}

// Ops returns the operations that record the change.
func (c JobChange) Ops() (ops []cfs.Op) {
	// The device comes first: if the command is cut short, the job is finished again.
	if c.Removed != nil {
		ops = append(ops, cfs.Op{Kind: cfs.OpSetDevice, Device: *c.Removed})
	}
	return append(ops, cfs.Op{Kind: cfs.OpSetJob, Job: c.Job})
}

// MarkOut returns a device in the state cfs.StateOut.
func MarkOut(d cfs.Device) cfs.Device {
	d.State, d.Full = cfs.StateOut, false
	return d
}

// work is what a job has still to move.
type work struct {
	slots int
	bytes uint64
	data  bool // a slot belongs to a group that has stripes
}

func (w *work) add(g *group, done uint64) {
	w.slots++
	w.bytes += g.slotBytes - min(g.slotBytes, done)
	w.data = w.data || g.stripes > 0
}

// backlog is the work of each device, whether it has a job or not.
type backlog struct {
	leaving   work // of a rebuild or a drain
	rebalance work
	unstarted uint64 // bytes of rebalance that are not moving yet
}

func (b *backlog) of(kind cfs.JobKind) work {
	if kind == cfs.JobRebalance {
		return b.rebalance
	}
	return b.leaving
}

// assignedBacklogs returns the work by device index, without rebalancing that has not started.
func (c *cluster) assignedBacklogs(filled Filled) []backlog {
	all := make([]backlog, len(c.devices))
	for _, g := range c.groups {
		for i, s := range g.Slots {
			d := g.on[i]
			all[d.index].leaving.add(g, 0)
			if !s.Filling {
				continue
			}
			source, done := c.device(s.Source), filled(g.ID, i)
			all[source.index].leaving.add(g, done)
			if !source.Leaving() {
				all[d.index].rebalance.add(g, done)
			}
		}
	}
	return all
}

// backlogs returns the work by device index. It plans rebalancing as planMoves does.
func (c *cluster) backlogs(filled Filled, extra cfs.DeviceID) []backlog {
	all := c.assignedBacklogs(filled)
	for _, mv := range c.planMoves(extra) {
		b := &all[mv.to.index]
		b.rebalance.add(c.groups[mv.group], 0)
		b.unstarted += mv.bytes
	}
	return all
}

// PlanJobs starts the jobs that the map calls for, ends those with nothing left to do, and updates
// the progress of the others.
func PlanJobs(m *cfs.Map, usage Usage, filled Filled) (changes []JobChange) {
	c := newCluster(m, usage)
	reserve := c.startingReserve() // before backlogs plans moves in c
	for i, b := range c.backlogs(filled, 0) {
		d := c.devices[i]
		change := d.startJob(&b)
		if change.Event == "" && d.job != nil {
			change = d.updateJob(b.of(d.job.Kind))
		}
		// A job that an older version has started gets its reserve after the upgrade.
		if change.Event == "" && d.limited(d.job) && !d.job.Reserve.Recorded() && reserve.Recorded() {
			change = JobChange{Job: *d.job, Event: Limited}
		}
		if d.limited(&change.Job) && !change.Job.Reserve.Recorded() {
			change.Job.Reserve = reserve
		}
		if change.Event != "" {
			changes = append(changes, change)
		}
	}
	return changes
}

// startJob returns the job that the device needs and does not have, if any.
func (d *device) startJob(b *backlog) JobChange {
	j := cfs.Job{Device: d.ID, State: cfs.JobRunning}
	switch {
	case d.State == cfs.StateOut && b.leaving.data && (d.idle() || d.job.Kind != cfs.JobRebuild):
		j.Kind = cfs.JobRebuild
	case d.idle() && d.Draining && d.State != cfs.StateOut:
		j.Kind = cfs.JobDrain
	case d.idle() && b.unstarted > 0:
		j.Kind = cfs.JobRebalance
	default:
		return JobChange{}
	}
	if d.job != nil && (j.Kind == cfs.JobRebuild || d.job.Kind == j.Kind) {
		j.RateBytes = d.job.RateBytes
	}
	j.TotalBytes = b.of(j.Kind).bytes
	return JobChange{Job: j, Event: Started}
}

// updateJob returns the change to the device's job, if any.
func (d *device) updateJob(left work) JobChange {
	j := *d.job
	rebalance := j.Kind == cfs.JobRebalance
	switch {
	case j.Kind == cfs.JobRebuild && j.State != cfs.JobDone && d.State != cfs.StateOut:
		j.State, j.TotalBytes = cfs.JobDone, j.DoneBytes
		return JobChange{Job: j, Event: Returned}
	case j.State > cfs.JobPaused:
		return JobChange{}
	case rebalance && d.Leaving():
		j.State = cfs.JobCancelled
		return JobChange{Job: j, Event: Cancelled}
	case rebalance && (d.State == cfs.StateDown || d.State == cfs.StateSuspect):
		return JobChange{} // The job waits for its device.
	case left.slots == 0 && (!rebalance || j.State == cfs.JobRunning):
		j.State, j.DoneBytes = cfs.JobDone, j.TotalBytes
		change := JobChange{Job: j, Event: Finished}
		if d.Draining && d.State != cfs.StateOut {
			change.Removed = new(MarkOut(d.Device))
		}
		return change
	}
	if j.DoneBytes = j.TotalBytes - min(left.bytes, j.TotalBytes); j.DoneBytes == d.job.DoneBytes {
		return JobChange{}
	}
	return JobChange{Job: j, Event: Progressed}
}

func nothingFilled(cfs.PGID, int) uint64 { return 0 }

// backlogOf returns the work of one device, as if it had a job of the kind.
func backlogOf(m *cfs.Map, usage Usage, filled Filled, id cfs.DeviceID, kind cfs.JobKind) *backlog {
	c := newCluster(m, usage)
	d := c.byID[id]
	if d == nil {
		return &backlog{}
	}
	if kind != cfs.JobRebalance {
		return &c.assignedBacklogs(filled)[d.index]
	}
	return &c.backlogs(filled, id)[d.index]
}

// JobBytes returns the bytes that a job has still to move.
func JobBytes(m *cfs.Map, usage Usage, j *cfs.Job, filled Filled) uint64 {
	return backlogOf(m, usage, filled, j.Device, j.Kind).of(j.Kind).bytes
}

// JobOver reports whether a job has nothing left to move.
func JobOver(m *cfs.Map, usage Usage, j *cfs.Job) bool {
	return backlogOf(m, usage, nothingFilled, j.Device, j.Kind).of(j.Kind).slots == 0
}

// RebalanceBytes returns the bytes that rebalancing would still start to move to a device.
func RebalanceBytes(m *cfs.Map, usage Usage, to cfs.DeviceID) uint64 {
	return backlogOf(m, usage, nothingFilled, to, cfs.JobRebalance).unstarted
}

// NewDevices returns the devices that should get a rebalance job.
func NewDevices(m *cfs.Map, usage Usage) (ids []cfs.DeviceID) {
	for _, c := range PlanJobs(m, usage, nothingFilled) {
		if c.Event == Started && c.Job.Kind == cfs.JobRebalance {
			ids = append(ids, c.Job.Device)
		}
	}
	return ids
}

// Holds reports whether a device has a slot, or is the source of one, in a group with stripes.
func Holds(m *cfs.Map, usage Usage, id cfs.DeviceID) bool {
	return slices.ContainsFunc(m.Groups, func(g cfs.PG) bool {
		return slotsUsing(g.Slots, id) > 0 && usage(g.ID).Stripes > 0
	})
}
