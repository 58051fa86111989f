package admin

import (
	"maps"
	"slices"

	"github.com/claudefs/claudefs/internal/top"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// OtherJobs is the name for requests whose job is unknown, such as those to a gateway or an older
// mount, and for the least busy jobs of a mount that has very many.
const OtherJobs = top.OtherJobs

// JobLoad describes an active Slurm job, pod, systemd unit or other control group.
type JobLoad struct {
	Job     string   `json:"job"`     // "slurm:ID", "pod:UID", "unit:NAME", "cgroup:PATH" or OtherJobs
	UID     uint32   `json:"uid"`     // ignoring root; OtherUsers if there are several
	Clients []string `json:"clients"` // by name
	Rates   Rates    `json:"rates"`
	// Waiting is the average number of its threads that were waiting for a mount.
	Waiting float64 `json:"waiting"`
}

// jobLoads sums the jobs of clients, by name.
type jobLoads map[string]*JobLoad

// add adds a client whose activity has a span.
func (all jobLoads) add(c *wirepb.ClientInfo) {
	jobs, span := c.Activity.Jobs, c.Activity.SpanMs
	if len(jobs) == 0 { // Its load must still show.
		for _, u := range c.Activity.Users {
			jobs = append(jobs, &wirepb.JobActivity{Name: []byte(OtherJobs), Uid: OtherUsers, Ops: u.Ops, ReadBytes: u.ReadBytes, WrittenBytes: u.WrittenBytes})
		}
	}
	seen := map[*JobLoad]bool{}
	for _, j := range jobs {
		load := all[string(j.Name)]
		if load == nil {
			load = &JobLoad{Job: string(j.Name)}
			all[load.Job] = load
		}
		if !seen[load] {
			load.Clients, seen[load] = append(load.Clients, c.Name), true
		}
		load.UID = top.JobUser(load.UID, j.Uid)
		load.Rates.add(&wirepb.UserActivity{Ops: j.Ops, ReadBytes: j.ReadBytes, WrittenBytes: j.WrittenBytes}, span)
		load.Waiting += float64(j.WaitNs) / 1e6 / float64(span)
	}
}

func (all jobLoads) sorted() []JobLoad {
	list := []JobLoad{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		list = append(list, *all[name])
	}
	return list
}
