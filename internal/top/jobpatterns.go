package top

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// jobPattern recognizes the control groups of one scheduler's jobs.
type jobPattern struct {
	scheduler string // the part of a job's name before the colon
	hint      string // a part of every path that matches, which spares the others the expression
	// path matches from the root to the job's directory, and captures the job's ID. Only root can
	// create the directories on that way, so no user can pose as another's job.
	path *regexp.Regexp
}

func newJobPattern(scheduler, hint, path string) jobPattern {
	return jobPattern{scheduler, hint, regexp.MustCompile("^" + path + "(?:/|$)")}
}

// builtInPatterns are the schedulers that need no setting.
var builtInPatterns = []jobPattern{
	// Slurm with version 2 of control groups, in any slice. Since 26.05 it names a job by its SLUID.
	newJobPattern("slurm", "slurmstepd", `(?:/[^/]+\.slice)*/[^/]*slurmstepd\.scope/job_(\d+)`),
	newJobPattern("slurm", "slurmstepd", `(?:/[^/]+\.slice)*/[^/]*slurmstepd\.scope/(s[0-9A-Z]{13})`),
	// Slurm with version 1.
	newJobPattern("slurm", "slurm", `(?:/system\.slice)?/slurm[^/]*/uid_\d+/job_(\d+)`),
	newJobPattern("slurm", "slurm", `(?:/system\.slice)?/slurm[^/]*/uid_\d+/(s[0-9A-Z]{13})`),
	// PBS puts the server's name or another number after a dot. An array's task has an index.
	newJobPattern("pbs", "pbs_jobs", `/pbs_jobs\.service/job(?:id|s)/(\d+(?:\[\d+\])?)(?:\.[^/]*)?`),
	// LSF has a directory for the cluster, and puts further numbers after the ID.
	newJobPattern("lsf", "lsf", `/lsf/[^/]+/job\.(\d+(?:\[\d+\])?)(?:\.[^/]*)?`),
}

const (
	// maxSitePatterns and maxPatternBytes bound the cost of naming a job.
	maxSitePatterns = 16
	maxPatternBytes = 256
	// idMark stands for a job's ID in a site's pattern.
	idMark = "{id}"
)

// JobPatterns are a site's own patterns, which precede the built-in ones. The zero value has none.
type JobPatterns struct{ site []jobPattern }

var schedulerName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,15}$`)

// ParseJobPatterns parses a comma-separated list of SCHEDULER=PATH. PATH is that of a job's control
// group, with {id} for the job's ID and * for any part of a directory's name.
func ParseJobPatterns(list string) (p JobPatterns, err error) {
	if list == "" {
		return p, nil
	}
	items := strings.Split(list, ",")
	if len(items) > maxSitePatterns {
		return p, fmt.Errorf("%d patterns exceed the limit of %d", len(items), maxSitePatterns)
	}
	for _, item := range items {
		pattern, err := parseJobPattern(strings.TrimSpace(item))
		if err != nil {
			return JobPatterns{}, fmt.Errorf("invalid pattern %.*q: %w", maxPatternBytes, item, err)
		}
		p.site = append(p.site, pattern)
	}
	return p, nil
}

func parseJobPattern(item string) (jobPattern, error) {
	scheduler, path, _ := strings.Cut(item, "=")
	path = strings.TrimSuffix(path, "/")
	switch {
	case len(item) > maxPatternBytes:
		return jobPattern{}, fmt.Errorf("it is longer than %d bytes", maxPatternBytes)
	case !schedulerName.MatchString(scheduler) || !strings.HasPrefix(path, "/"):
		return jobPattern{}, fmt.Errorf("want a short lowercase name and a path, such as sge=/sge/%s", idMark)
	case slices.Contains([]string{"pod", "unit", "cgroup"}, scheduler):
		return jobPattern{}, fmt.Errorf("the name %s is reserved", scheduler)
	case strings.Count(path, idMark) != 1:
		return jobPattern{}, fmt.Errorf("the path must have %s once", idMark)
	case strings.HasPrefix(path, "/sys/fs/cgroup/"):
		return jobPattern{}, errors.New("want the path as /proc/self/cgroup shows it, without /sys/fs/cgroup")
	case inUserSlice(path):
		return jobPattern{}, errors.New("users can create control groups in user.slice, and could pose as any job")
	}
	wildcards := strings.NewReplacer(regexp.QuoteMeta(idMark), `([^/]+?)`, regexp.QuoteMeta("*"), `[^/]*`)
	compiled, err := regexp.Compile("^" + wildcards.Replace(regexp.QuoteMeta(path)) + "(?:/|$)")
	return jobPattern{scheduler: scheduler, path: compiled}, err
}

// inUserSlice reports whether a control group is where systemd lets users create their own.
func inUserSlice(path string) bool { return strings.HasPrefix(path, "/user.slice/") }

// batchJob returns the name of the batch job that a control group belongs to, or "", and the part
// of the path below the job's own group.
func (p JobPatterns) batchJob(path string) (name, below string) {
	if inUserSlice(path) {
		return "", ""
	}
	for _, patterns := range [...][]jobPattern{p.site, builtInPatterns} {
		for _, pattern := range patterns {
			if !strings.Contains(path, pattern.hint) {
				continue
			}
			if m := pattern.path.FindStringSubmatch(path); m != nil {
				return pattern.scheduler + ":" + m[1], path[len(strings.TrimSuffix(m[0], "/")):]
			}
		}
	}
	return "", ""
}

// OtherName returns the name that a job may have on a mount instead, because its scheduler has two
// IDs for it, or "". getenv has the environment of the job, or of its epilogue.
func OtherName(name string, getenv func(string) string) string {
	number, sluid := getenv("SLURM_JOB_ID"), getenv("SLURM_JOB_SLUID")
	hasBoth := number != "" && sluid != ""
	switch scheduler, id, _ := strings.Cut(name, ":"); {
	case scheduler == "slurm" && hasBoth && id == number:
		return "slurm:" + sluid
	case scheduler == "slurm" && hasBoth && id == sluid:
		return "slurm:" + number
	case scheduler == "pbs" && strings.Contains(id, "."):
		withoutServer, _, _ := strings.Cut(name, ".")
		return withoutServer
	}
	return ""
}
