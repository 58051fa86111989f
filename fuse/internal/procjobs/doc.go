// Package procjobs reads from /proc and the control group file systems which processes form a job.
// Package loss decides what follows from that.
//
//	var host procjobs.Host
//	group := patterns.JobGroup(string(host.ControlGroups(tid)))
//	instance, origin := host.Instance(group), host.Ancestor(tid, ticks)
//
// A read of /proc can wait for a process that is itself waiting for the mount, as during exec(2),
// so a caller must hold no lock that a request needs.
package procjobs
