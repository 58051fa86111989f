package top

import (
	"cmp"
	"regexp"
	"strings"
)

// MaxJobName bounds the name of a job, in bytes.
const MaxJobName = 128

// podDir matches a pod's directory, as the drivers systemd and cgroupfs name it, and that of a
// container in it.
var podDir = regexp.MustCompile(`[-/]pod([0-9a-f]{8}(?:[-_]?[0-9a-f]{4}){3}[-_]?[0-9a-f]{12})(?:\.slice)?(?:/[^/]*|$)`)

// JobName returns the job of a thread, given the content of /proc/TID/cgroup. In the order of
// precedence, that is "SCHEDULER:ID", "pod:UID/SCHEDULER:ID", "pod:UID", "unit:NAME",
// "cgroup:PATH", or OtherJobs if the content is empty. The name is users' text.
func (p JobPatterns) JobName(cgroups string) string {
	var jobInPod, pod, unit, other string
	for line := range strings.Lines(cgroups) {
		_, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		_, path, _ := strings.Cut(rest, ":")
		fromRoot := fromMachineRoot(path)
		if job, _ := p.batchJob(fromRoot); job != "" {
			return shortened(job)
		}
		if name, inside := podOf(fromRoot); name != "" {
			pod = cmp.Or(pod, name)
			// A container may create any group, so its jobs must not get the names of the machine's.
			if job, _ := p.batchJob(inside); job != "" {
				jobInPod = name + "/" + job
			}
		} else if name := unitOf(path); name != "" {
			unit = "unit:" + name
		} else if isVersion2 := strings.HasPrefix(line, "0:") && len(path) > 1; isVersion2 || len(path) > len(other) {
			// The group of version 2 comes last, and wins.
			other = path
		}
	}
	if other != "" {
		other = "cgroup:" + other
	}
	return shortened(cmp.Or(jobInPod, pod, unit, other, OtherJobs))
}

// fromMachineRoot removes the chain of ".." as which a daemon in a control group namespace sees the
// machine's root.
func fromMachineRoot(path string) string {
	for strings.HasPrefix(path, "/../") {
		path = path[len("/.."):]
	}
	return path
}

// podOf returns the name of the pod that a control group belongs to, or "", and the group's path
// as its container sees it.
func podOf(path string) (name, inside string) {
	if !strings.Contains(path, "pod") || inUserSlice(path) {
		return "", ""
	}
	m := podDir.FindStringSubmatchIndex(path)
	if m == nil {
		return "", ""
	}
	return "pod:" + strings.ReplaceAll(path[m[2]:m[3]], "_", "-"), path[m[1]:]
}

// InPodOf returns the name that a batch job has if it runs in the pod of another job, or "" if that
// is in no pod.
func InPodOf(neighbour, job string) string {
	if pod, _, _ := strings.Cut(neighbour, "/"); strings.HasPrefix(pod, "pod:") {
		return pod + "/" + job
	}
	return ""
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
