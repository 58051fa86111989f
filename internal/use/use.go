package use

import (
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// RefreshEvery is how often the leader stores a gap that continues. So a gap may have lasted that
	// much longer than its stored time.
	RefreshEvery = time.Hour
	// Relatime is how much later than its access time a file may have been read.
	Relatime = 24 * time.Hour
	// MaxRoots bounds the directories that a client reports.
	MaxRoots = 64
	// MaxPurged bounds the files of one request to purge.
	MaxPurged = 256
	// MinAge is the least age with which a purge removes files. Access times are no more exact.
	MinAge = Relatime
	// MaxReportBytes bounds the path and the text of a purge's report.
	MaxReportBytes = 512
	// PurgerName is the name of the sessions in which the leader purges files.
	PurgerName = "cfs admin volume purge"
)

// Reason says why a purge needs consent. The numbers are stable.
type Reason uint8

// The reasons. All but NotScratch and Downtime are those of gaps.
const (
	NotScratch Reason = iota + 1
	Upgrade
	OldClient
	Suspended
	NoAtime
	SnapshotMount
	Dropped
	SecondSite
	Recovery
	// Downtime stops no purge. Unless it is accepted, outages do not count towards a file's age.
	Downtime
	reasonEnd
)

var reasons = [reasonEnd]struct{ name, text string }{
	NotScratch:    {"not-scratch", "it is not in a scratch volume"},
	Upgrade:       {"upgrade", "the cluster had a feature level that records only some reads"},
	OldClient:     {"old-client", "a client of an older release, which records only some reads, was connected"},
	Suspended:     {"suspended", "a client is cut off, and cannot report its reads and open files"},
	NoAtime:       {"noatime", "a client that is noatime, or an older read-only one, was connected"},
	SnapshotMount: {"snapshot-mount", "a snapshot was mounted"},
	Dropped:       {"dropped", "a client could not report some of its reads"},
	SecondSite:    {"second-site", "the cluster was paired with a site whose reads it does not see"},
	Recovery:      {"recovery", "the cluster was recovered, and may have lost access times"},
	Downtime:      {"downtime", "the cluster did not run for some of the time, or its clocks skipped it"},
}

// Valid reports whether r is one of the reasons.
func (r Reason) Valid() bool { return r > 0 && r < reasonEnd }

// String returns the name by which an administrator accepts the reason.
func (r Reason) String() string {
	if !r.Valid() {
		return "unknown"
	}
	return reasons[r].name
}

// Describe returns the reason as a clause.
func (r Reason) Describe() string {
	if !r.Valid() {
		return "the leader has a reason that this version does not know"
	}
	return reasons[r].text
}

// AtRoot returns the reason under which a gap counts for the root, if there is no room for its own
// directory. A snapshot of the root would leave the scratch volumes out.
func (r Reason) AtRoot() Reason {
	if r == SnapshotMount {
		return Dropped
	}
	return r
}

// Reasons returns all reasons.
func Reasons() (all []Reason) {
	for r := NotScratch; r < reasonEnd; r++ {
		all = append(all, r)
	}
	return all
}

// ParseReasons returns the reasons with the given names. The name "all" selects every one.
func ParseReasons(names []string) (parsed []Reason, _ error) {
	var known []string
	for _, r := range Reasons() {
		if known = append(known, r.String()); slices.Contains(names, r.String()) || slices.Contains(names, "all") {
			parsed = append(parsed, r)
		}
	}
	for _, name := range names {
		if name != "all" && !slices.Contains(known, name) {
			return nil, cfs.Errorf("", cfs.Usage, "unknown reason %q: want all, or some of %s", name, strings.Join(known, ", "))
		}
	}
	return parsed, nil
}

// Gap is the latest time at which the use of the files below a directory may have gone unrecorded.
type Gap struct {
	Reason Reason
	Dir    cfs.Ino
	Volume cfs.VolumeID // of Dir at that time
	TimeNS int64
	Client string // the name of one that caused it, or ""
}

// LastUseNS returns the newest of an inode's times. A change time of ownCtimeNS does not count,
// because the purge has caused it by removing another link.
func LastUseNS(a *cfs.Attr, ownCtimeNS int64) int64 {
	last := max(a.AtimeNS, a.MtimeNS, a.BtimeNS)
	if a.CtimeNS != ownCtimeNS {
		last = max(last, a.CtimeNS)
	}
	return last
}
