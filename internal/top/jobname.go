package top

import (
	"regexp"
	"strings"
)

// MaxJobName bounds the name of a job, in bytes.
const MaxJobName = 128

var (
	// slurmJob matches a job's directory below Slurm's own, with control groups of either version.
	// Newer versions of Slurm can name it by an ID of 14 characters instead of the job's number.
	slurmJob = regexp.MustCompile(`^(?:/\.\.)*(?:/system\.slice)?/(?:[^/]*slurmstepd\.scope|slurm[^/]*/uid_\d+)/(?:job_(\d+)|(s[0-9A-Z]{13}))(?:/|$)`)
	// podDir matches a pod's directory, as the drivers systemd and cgroupfs name it.
	podDir = regexp.MustCompile(`[-/]pod([0-9a-f]{8}(?:[-_]?[0-9a-f]{4}){3}[-_]?[0-9a-f]{12})(?:\.slice)?(?:/|$)`)
)

// JobName returns the job of a thread, given the content of /proc/TID/cgroup: "slurm:ID",
// "pod:UID", "unit:NAME", "cgroup:PATH", or OtherJobs if the content is empty. The name is users'
// text.
func JobName(cgroups string) string {
	var unit, other string
	for line := range strings.Lines(cgroups) {
		_, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		_, path, _ := strings.Cut(rest, ":")
		// Users can create groups below their own, and must not pose as another's job or pod.
		delegated := strings.HasPrefix(strings.TrimLeft(path, "/."), "user.slice/")
		if strings.Contains(path, "slurm") {
			if m := slurmJob.FindStringSubmatch(path); m != nil {
				return shortened("slurm:" + m[1] + m[2])
			}
		}
		if strings.Contains(path, "pod") && !delegated {
			if m := podDir.FindStringSubmatch(path); m != nil {
				return "pod:" + strings.ReplaceAll(m[1], "_", "-")
			}
		}
		if name := unitOf(path); name != "" {
			unit = name
		} else if len(path) > len(other) || strings.HasPrefix(line, "0:") && len(path) > 1 {
			// The group of version 2 comes last, and wins.
			other = path
		}
	}
	switch {
	case unit != "":
		return shortened("unit:" + unit)
	case other != "":
		return shortened("cgroup:" + other)
	}
	return OtherJobs
}

// unitOf returns the outermost service or scope in a path, or "". A unit of a user's own service
// manager follows the manager's name.
func unitOf(path string) (unit string) {
	for name := range strings.SplitSeq(path, "/") {
		if !strings.HasSuffix(name, ".service") && !strings.HasSuffix(name, ".scope") {
			continue
		}
		if unit != "" {
			return unit + "/" + name
		}
		if unit = name; !strings.HasPrefix(name, "user@") {
			break
		}
	}
	return unit
}

func shortened(name string) string { return name[:min(len(name), MaxJobName)] }
