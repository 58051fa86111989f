package fuse

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/procjobs"
	"github.com/claudefs/claudefs/internal/loss"
)

// refusalMemory is how long a job counts as running after a refused call, if none of the processes
// in its group is its user's. Those of Samba and of overlayfs act as that user only during a call.
const refusalMemory = 10 * time.Second

// jobSurvey finds the processes of stopped jobs. It reads each process at most once, so it serves
// for one round of questions.
type jobSurvey struct {
	jobs *jobCache
	host *procjobs.Host // nil if the daemon cannot see processes

	pids   []uint32 // nil until they are needed
	failed bool     // they could not be listed
	read   map[uint32]*process
}

func newJobSurvey(fs *fileSystem) *jobSurvey {
	s := &jobSurvey{jobs: &fs.jobs, read: map[uint32]*process{}}
	if host, ok := fs.jobs.source.(*procjobs.Host); ok && !fs.foreignProc {
		s.host = host
	}
	return s
}

// process is a loss.Caller that is making no request.
type process struct {
	jobs   *jobCache
	pid    uint32
	groups string
	writer loss.Writer
}

func (p *process) User() cfs.User                  { return p.writer.User }
func (p *process) Writer() loss.Writer             { return p.writer }
func (p *process) Origin(ticks uint64) loss.Origin { return p.jobs.originOf(p.pid, p.User(), ticks) }
func (p *process) Exempt() bool                    { return false }

// process returns a process, or nil if it has exited.
func (s *jobSurvey) process(pid uint32) *process {
	p, known := s.read[pid]
	if known {
		return p
	}
	status, err := procjobs.StatusOf(pid)
	if groups := string(s.host.ControlGroups(pid)); err == nil && groups != "" {
		w := s.jobs.withLineage(s.jobs.identify(pid, groups), pid, cfs.UserOf(status.UID())).Writer
		p = &process{jobs: s.jobs, pid: pid, groups: groups, writer: w}
	}
	s.read[pid] = p
	return p
}

func (s *jobSurvey) processes() []uint32 {
	if s.pids == nil {
		var err error
		s.pids, err = procjobs.Processes()
		s.failed = err != nil
	}
	return s.pids
}

// sighting is what a survey has seen of a stopped job.
type sighting struct {
	state loss.JobState
	// members are the job's processes. The list is complete only if all were wanted.
	members []*process
	// groups are the control groups of some process in the job's own group, or "".
	groups string
	// The witness or dir shows that the job is in its state. It is the place to look first next time.
	witness uint32
	dir     string
}

// recheck is look, but it searches only if the last sighting no longer holds.
func (s *jobSurvey) recheck(stop loss.Stop, last sighting) sighting {
	if last.dir != "" && s.host.Find(stop.Instance, last.dir) != "" {
		return last
	}
	if last.witness != 0 && procjobs.IsAlive(last.witness) {
		if p := s.process(last.witness); p != nil && stateBy(stop, p) == stop.State {
			return sighting{state: stop.State, witness: p.pid}
		}
	}
	return s.look(stop, false)
}

// look searches for a job, and for all of its processes if all is set.
func (s *jobSurvey) look(stop loss.Stop, all bool) sighting {
	if stop.State == loss.Ended {
		return sighting{state: loss.Ended}
	}
	// Nothing shows the end of these jobs, so they stay stopped until the loss is cleared.
	if kind := stop.JobKind(); s.host == nil || kind == loss.HiddenCallers || kind == loss.RunningProcesses {
		return sighting{state: loss.Running}
	}
	seen := sighting{state: loss.Ended}
	for _, pid := range s.processes() {
		p := s.process(pid)
		if p == nil {
			continue
		}
		state := stateBy(stop, p)
		if state < seen.state {
			seen.state, seen.witness = state, pid
		}
		if state != loss.Running {
			continue
		}
		// After a refusal, other users' processes keep the job running, but are no part of it.
		if stop.Includes(p) {
			seen.members = append(seen.members, p)
		}
		if seen.groups == "" && stop.InSameGroup(p.writer) { // A descendant may have left the group.
			seen.groups = p.groups
		}
		if !all {
			break
		}
	}
	if seen.state == loss.Ended && stop.Instance&loss.BatchJob != 0 {
		// A batch job has no process on this machine between two of its steps.
		seen.dir = s.host.Find(stop.Instance, "")
	}
	if seen.dir != "" || s.failed {
		seen.state = loss.Running
	}
	return seen
}

// stateBy returns the state that a job would be in if p were the only process.
func stateBy(stop loss.Stop, p *process) loss.JobState {
	switch {
	case stop.Includes(p):
		return loss.Running
	case !stop.InSameGroup(p.writer):
		return loss.Ended
	case time.Since(stop.RefusedAt) < refusalMemory:
		return loss.Running
	}
	return loss.Dormant
}

// name returns the name of the job as "cfs admin top" shows it, or "" if that is unknown.
func (s *jobSurvey) name(stop loss.Stop, seen sighting) string {
	if seen.groups != "" {
		return s.jobs.patterns.JobName(seen.groups)
	}
	if seen.dir != "" {
		return s.jobs.patterns.JobName("0::" + s.host.PathOf(stop.Instance, seen.dir))
	}
	return ""
}
