package topology

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire"
)

// removal plans the removal of a device. It returns the device and its job, or nil if unchanged.
func removal(t *testing.T, m *cfs.Map, id cfs.DeviceID, stripes uint64) (dev *cfs.Device, job *cfs.Job) {
	t.Helper()
	usage := func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{Stripes: stripes, RawBytes: 6000 * stripes} }
	req := &Request{verb: wire.VerbDeviceRemove, device: id, force: true}
	ops, text, err := req.plan(m, usage)
	if err != nil || text == "" {
		t.Fatalf("%q %v", text, err)
	}
	for i := range ops {
		switch ops[i].Kind {
		case cfs.OpSetDevice:
			dev = &ops[i].Device
		case cfs.OpSetJob:
			job = &ops[i].Job
		}
	}
	return dev, job
}

// Removal is permanent in every state of the rebuild.
func TestRemoveOutDevice(t *testing.T) {
	id := cfs.MakeDeviceID(1, 0)
	for _, test := range []struct {
		name      string
		job       *cfs.Job
		stripes   uint64
		startsJob bool
	}{
		{"no job", nil, 1, true},
		{"no job, empty", nil, 0, true}, // --wait needs a job that finishes
		{"being rebuilt", &cfs.Job{Kind: cfs.JobRebuild, State: cfs.JobRunning}, 1, false},
		{"paused", &cfs.Job{Kind: cfs.JobRebuild, State: cfs.JobPaused}, 1, false},
		{"rebuilt", &cfs.Job{Kind: cfs.JobRebuild, State: cfs.JobDone}, 0, false},
		{"rebuilt, but it has slots", &cfs.Job{Kind: cfs.JobRebuild, State: cfs.JobDone}, 1, true},
		{"cancelled", &cfs.Job{Kind: cfs.JobRebuild, State: cfs.JobCancelled}, 1, true},
		{"rebalanced", &cfs.Job{Kind: cfs.JobRebalance, State: cfs.JobRunning}, 1, true},
	} {
		m := &cfs.Map{Devices: []cfs.Device{{ID: id, State: cfs.StateOut}}, Groups: []cfs.PG{{ID: 1, Geometry: cfs.Geo4p2, Slots: []cfs.Slot{{Device: id}}}}}
		if test.job != nil {
			test.job.Device = id
			m.Jobs = []cfs.Job{*test.job}
		}
		dev, job := removal(t, m, id, test.stripes)
		if dev == nil || !dev.Removed() || (job != nil) != test.startsJob {
			t.Errorf("%s: device %+v, job %+v", test.name, dev, job)
			continue
		}
		if job != nil && (job.Kind != cfs.JobRebuild || job.State != cfs.JobRunning) {
			t.Errorf("%s: job %+v", test.name, job)
		}
		if m.Devices[0] = *dev; job != nil {
			m.Jobs = []cfs.Job{*job}
		}
		if dev, job := removal(t, m, id, test.stripes); dev != nil || job != nil {
			t.Errorf("%s, again: device %+v, job %+v", test.name, dev, job)
		}
	}
}

// A rebalance waits while its device is down, and is cancelled if the device leaves.
func TestRebalanceOfUnavailableDevice(t *testing.T) {
	job := cfs.Job{Device: cfs.MakeDeviceID(1, 0), Kind: cfs.JobRebalance, State: cfs.JobRunning, TotalBytes: 100}
	none := func(cfs.PGID) cfs.GroupUsage { return cfs.GroupUsage{} }
	for _, test := range []struct {
		dev  cfs.Device
		want []cfs.JobState
	}{
		{cfs.Device{State: cfs.StateUp}, []cfs.JobState{cfs.JobDone}},
		{cfs.Device{State: cfs.StateUp, Full: true}, []cfs.JobState{cfs.JobDone}},
		{cfs.Device{State: cfs.StateDown}, nil},
		{cfs.Device{State: cfs.StateOut}, []cfs.JobState{cfs.JobCancelled}},
		{cfs.Device{State: cfs.StateUp, Draining: true}, []cfs.JobState{cfs.JobCancelled}},
	} {
		test.dev.ID = job.Device
		m := &cfs.Map{Devices: []cfs.Device{test.dev}, Jobs: []cfs.Job{job}}
		var got []cfs.JobState
		for _, change := range placement.PlanJobs(m, none, func(cfs.PGID, int) uint64 { return 0 }) {
			got = append(got, change.Job.State)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%+v: job %v, want %v", test.dev, got, test.want)
		}
		if over := fsm.JobOver(m, none, &job); !over {
			t.Errorf("%+v: the job still has work", test.dev)
		}
	}
}
