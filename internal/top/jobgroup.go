package top

import (
	"strconv"
	"strings"
)

// JobGroup is the control group whose lifetime is that of a job.
type JobGroup struct {
	// Hierarchy is the number that /proc/TID/cgroup shows, which is 0 for version 2.
	Hierarchy int
	// Path is as in that file.
	Path string
	// Batch is set for the group of a batch job, which contains those of its steps.
	Batch bool
}

// IsRoot reports whether the group is the machine's root, or one above the daemon's namespace.
func (g JobGroup) IsRoot() bool { return strings.Trim(g.Path, "/.") == "" }

// JobGroup returns the group of a thread's job, given the content of /proc/TID/cgroup. That is the
// group of its batch job, or else its own in version 2, in systemd's hierarchy, or with the longest
// path.
func (p JobPatterns) JobGroup(cgroups string) (best JobGroup) {
	bestRank := 0
	for line := range strings.Lines(cgroups) {
		number, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		controllers, path, _ := strings.Cut(rest, ":")
		hierarchy, _ := strconv.Atoi(number)
		job, below := p.batchJob(fromMachineRoot(path))
		if pod, inside := podOf(fromMachineRoot(path)); job == "" && pod != "" {
			job, below = p.batchJob(inside)
		}
		if job != "" {
			return JobGroup{hierarchy, strings.TrimSuffix(path, below), true}
		}
		g, rank := JobGroup{Hierarchy: hierarchy, Path: path}, 1
		switch {
		case g.IsRoot():
			rank = 0
		case hierarchy == 0:
			rank = 3
		case controllers == "name=systemd":
			rank = 2
		}
		isLonger := rank == bestRank && len(path) > len(best.Path)
		if rank > bestRank || isLonger {
			best, bestRank = g, rank
		}
	}
	return best
}
