package loss

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// JobKind says which processes a Stop applies to. It follows from what is known of the writer.
type JobKind uint8

const (
	// UserJob is the user's processes in the writer's control group at the time of the loss, with
	// their steps and descendants.
	UserJob JobKind = iota
	// WholeGroup is every process in the writer's batch job, or in its control group if the mount
	// does not know users. Later processes belong to it too.
	WholeGroup
	// HiddenCallers is the user's calls that have no visible process, such as those of the kernel's
	// NFS server.
	HiddenCallers
	// RunningProcesses is every process that was running at the time of a loss whose writer is
	// unknown, with its descendants.
	RunningProcesses
)

// JobKind returns the kind of job that stops if w loses a change.
func (w Writer) JobKind() JobKind {
	hasUser, hasGroup := w.User != cfs.AnyUser, w.Group != 0
	switch {
	case w.Instance&BatchJob != 0:
		return WholeGroup
	case hasUser && hasGroup:
		return UserJob
	case hasGroup:
		return WholeGroup
	case hasUser:
		return HiddenCallers
	}
	return RunningProcesses
}

// JobState is what the front end has last seen of a stopped job.
type JobState uint8

const (
	// Running is a job that has a process, or may get one.
	Running JobState = iota
	// Dormant is a job whose control group has only other users' processes. One of those may still
	// act as the job's user, as a process of Samba does, so the stop stays. It is not reported.
	Dormant
	// Ended is a job that can get no process any more. Its stop is removed, unless it is passed on.
	Ended
)

// Stop is a job that has lost a change.
type Stop struct {
	Writer
	Ticks uint64 // the time of its last loss
	State JobState
	// RefusedAt is when it last failed a call, or zero.
	RefusedAt time.Time
	// Unseen is set until a call of the job has failed, if the stop can pass to its user.
	Unseen bool
	// Volumes are those that have lost its changes, while it is Unseen.
	Volumes []cfs.VolumeID
}

// Includes reports whether a caller belongs to the job.
func (s Stop) Includes(c Caller) bool {
	caller := c.Writer()
	isHidden := caller.Group == 0
	switch kind := s.JobKind(); {
	case s.State == Ended:
		return false
	case kind == HiddenCallers:
		return isHidden && s.User.MayBe(caller.User)
	case isHidden:
		// Nothing says when a hidden caller has started.
		return kind == RunningProcesses
	case kind == WholeGroup:
		return s.InSameGroup(caller)
	case kind == RunningProcesses:
		// Every service and daemon is adopted, so a guess would stop all later ones.
		origin := c.Origin(s.Ticks)
		return !origin.Adopted && reachesDescendant(origin.Job(), caller)
	case s.State == Dormant:
		// No process was left whose orphan the caller could be. The first test also spares all other
		// callers the search for their ancestors.
		if !s.is(caller) {
			return false
		}
		origin := c.Origin(s.Ticks)
		return !origin.Adopted && s.is(origin.Writer) && s.includesLine(origin, caller)
	}
	return s.includesLine(c.Origin(s.Ticks), caller)
}

// includesLine reports whether a caller with an origin belongs to a UserJob.
func (s Stop) includesLine(origin Origin, caller Writer) bool {
	// A daemon shares its group with the jobs that it starts, unless something moves those.
	if origin.Role == Starter && s.Role != Starter {
		return false
	}
	isWriters := s.is(origin.Writer) || s.is(origin.Job())
	if isWriters && reachesDescendant(s.Writer, caller) {
		return true
	}
	shell := s.Job()
	// Root's other sessions in the group are other jobs, or the daemon that has started this one.
	isOtherSession := shell.User == rootUser && origin.Session != s.Shell.Session
	return s.IsStep() && shell.is(origin.Job()) && !isOtherSession && reachesDescendant(shell, caller)
}

// reachesDescendant reports whether the stop of a job applies to a descendant of its processes.
// Root's processes start the logins, services and containers of others, so root's stop applies only
// to root's own processes and steps in its group.
func reachesDescendant(job, descendant Writer) bool {
	own := descendant.Job()
	return !job.User.MayBe(rootUser) || own.User.MayBe(rootUser) && job.InSameGroup(own)
}
