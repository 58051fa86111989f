package farm

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// The limits of the stages from a drive's failure to the end of its rebuild.
const (
	// detectTime covers an idle drive, which its server gives up after four failed checkpoints. The
	// first is due within one interval of the drive's next position in the delete feed.
	detectTime = 5 * nvme.DefaultCheckpoint
	// backfillTime follows outAfter. It covers the heartbeats that report the failure and fetch the
	// plan, and the backfills.
	backfillTime = 3 * time.Second
	// recordTime covers the leader's pause between two planning rounds at 10,000 groups. The next
	// round records that the job is done.
	recordTime = 5 * time.Second
)

// lostDrive returns the first drive of the last server.
func (j *job) lostDrive() cfs.DeviceID { return cfs.MakeDeviceID(cfs.NodeID(j.servers), 0) }

// breakDrive stops the drive, and returns when its server has given it up. How long that takes
// depends on the phase of the drive's timer, and on whether a write happens to use the drive.
func (j *job) breakDrive() {
	s, c := j.Servers[j.servers-1], j.mounts[0].Client
	s.Machine.Device(s.Config.Devices[0]).Stop()
	// A delete makes every drive store a new position in the delete feed.
	j.must(put(j.t.Context(), c, cfs.RootIno, "scratch", checkpointBytes))
	j.must(remove(j.t.Context(), c, cfs.RootIno, "scratch"))
	for start := time.Now(); j.metric(j.node(s), "claudefs_store_device_given_up") == 0; time.Sleep(50 * time.Millisecond) {
		if time.Since(start) > detectTime {
			j.t.Fatalf("server %s has not noticed the failure of its drive after %v", s, detectTime)
		}
	}
}

// rebuildDrive takes the same time at every size, so that the costs at rest compare.
func (j *job) rebuildDrive() {
	if j.groupsOnLostDrive() == 0 {
		j.t.Fatal("the drive has nothing to rebuild")
	}
	time.Sleep(outAfter + backfillTime)
	if left := j.groupsOnLostDrive(); left > 0 {
		j.t.Fatalf("%d groups still need the drive %v after its failure", left, outAfter+backfillTime)
	}
	time.Sleep(recordTime)
}

// groupsOnLostDrive counts the groups that have a slot on the drive, or are filling its
// replacement. It reads the leader's state directly, because a status would add to its cost.
func (j *job) groupsOnLostDrive() (groups int) {
	lead := j.node(j.Servers[j.before.Leader-1]).Leadership()
	if lead == nil {
		j.t.Fatal("the loss of a drive has caused an election")
	}
	needsDrive := func(s cfs.Slot) bool { return s.Device == j.lostDrive() || s.Filling && s.Source == j.lostDrive() }
	j.must(lead.View(func(r fsm.Reader) error {
		m, err := fsm.ReadMap(r)
		if err != nil {
			return err
		}
		for _, g := range m.Groups {
			if slices.ContainsFunc(g.Slots, needsDrive) {
				groups++
			}
		}
		return nil
	}))
	return groups
}

func (j *job) checkRebuild() (int, int) {
	st, err := j.Admin.Status(j.t.Context())
	j.must(err)
	jobs := slices.DeleteFunc(st.Jobs, func(job admin.Job) bool { return job.Device != j.lostDrive().String() })
	if len(jobs) != 1 || jobs[0].Kind != "rebuild" || jobs[0].State != "done" {
		j.t.Fatalf("the status does not show the end of the rebuild: %+v, %q", jobs, st.Health.Problems)
	}
	j.t.Logf("%d groups have changed", j.changedGroups(st))
	return perMember(j)
}
