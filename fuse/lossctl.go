package fuse

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/internal/procjobs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/mountctl"
)

// reach says whose losses a caller of mountctl.LossesCommand may see and clear.
type reach uint8

const (
	// reachJob is for a caller in a container, whose user may be that of other tenants too.
	reachJob reach = iota
	// reachUser adds the user's jobs in other control groups.
	reachUser
	// reachAll is for root.
	reachAll
)

// lossControl serves one request of "cfs losses".
type lossControl struct {
	r      *request
	survey *jobSurvey
	asker  loss.Writer
	reach  reach
}

// controlLosses serves mountctl.LossesCommand.
func controlLosses(r *request, uid uint32, arg, out []byte) error {
	q, err := mountctl.DecodeLossRequest(arg)
	if err != nil {
		return err
	}
	c := newLossControl(r, uid)
	var page mountctl.LossPage
	switch q.Action {
	case mountctl.ListStoppedJobs:
		page.Jobs = c.jobs()
	case mountctl.ListLostFiles:
		page.Files, page.Omitted = c.files()
	case mountctl.ClearJob:
		c.reach = reachJob
		page.Cleared = c.clear()
	case mountctl.ClearLosses:
		page.Cleared = c.clear()
	}
	return page.Encode(out, q.Skip)
}

func newLossControl(r *request, uid uint32) *lossControl {
	c := &lossControl{r: r, survey: newJobSurvey(r.fs)}
	var status procjobs.Status
	if c.survey.host != nil && r.pid != 0 {
		var err error
		// With an ID map, the kernel does not name the caller.
		if status, err = procjobs.StatusOf(r.pid); err == nil && r.fs.idmap {
			uid = status.UID()
		}
	}
	// The cache may be from before the caller joined its job.
	c.asker = r.fs.jobs.lookUp(r.pid, r.start).writer(&r.fs.jobs)
	if uid != unknownID {
		c.asker.User = cfs.UserOf(uid)
	}
	switch {
	case status.InContainer || uid == unknownID:
		c.reach = reachJob
	case uid == 0:
		c.reach = reachAll
	default:
		c.reach = reachUser
	}
	return c
}

// owns reports whether the losses of a writer are within the caller's reach.
func (c *lossControl) owns(w loss.Writer) bool {
	switch kind := w.JobKind(); {
	case c.reach == reachAll:
		return true
	case kind == loss.RunningProcesses:
		// If the mount knows neither users nor processes, it cannot recognize root either.
		return c.asker == loss.Writer{}
	case c.reach == reachUser && w.User == c.asker.User:
		return true
	case kind == loss.WholeGroup:
		return w.InSameGroup(c.asker)
	}
	return w.User == c.asker.User && w.InSameGroup(c.asker)
}

// ownsByProcess returns the stopped jobs whose user the mount does not know, and in which all
// processes are the caller's.
func (c *lossControl) ownsByProcess() (owned []loss.Writer) {
	isOthers := func(p *process) bool { return p.User() != c.asker.User && p.User() != cfs.UserOf(0) }
	isAskers := func(p *process) bool { return p.User() == c.asker.User }
	for _, stop := range c.r.fs.ledger.Stops(cfs.AnyUser) {
		if c.reach != reachUser || stop.User != cfs.AnyUser {
			continue
		}
		// Root's processes do not count, because one starts every login.
		if members := c.survey.look(stop, true).members; slices.ContainsFunc(members, isAskers) && !slices.ContainsFunc(members, isOthers) {
			owned = append(owned, stop.Writer)
		}
	}
	return owned
}

// ownership returns owns, extended by ownsByProcess. The result does not read /proc.
func (c *lossControl) ownership() func(loss.Writer) bool {
	owned := c.ownsByProcess()
	return func(w loss.Writer) bool { return c.owns(w) || slices.Contains(owned, w) }
}

// jobs lists the stopped jobs that are running.
func (c *lossControl) jobs() (jobs []mountctl.StoppedJob) {
	owns, user := c.ownership(), c.asker.User
	if c.reach == reachAll {
		user = cfs.AnyUser
	}
	for _, stop := range c.r.fs.ledger.Stops(user) {
		// The stop of an unknown writer concerns everybody.
		if !owns(stop.Writer) && stop.JobKind() != loss.RunningProcesses {
			continue
		}
		seen := c.survey.look(stop, true)
		if seen.state != loss.Running {
			continue
		}
		job := mountctl.StoppedJob{Kind: stop.JobKind(), Name: loss.Path(c.survey.name(stop, seen)), User: stop.User, Since: loss.TimeOf(stop.Ticks), Processes: len(seen.members)}
		for _, p := range seen.members[:min(len(seen.members), mountctl.MaxListedPIDs)] {
			job.PIDs = append(job.PIDs, p.pid)
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// files lists the lost changes, and reports whether there are more than the mount remembers.
func (c *lossControl) files() (files []mountctl.LostFile, omitted bool) {
	fs, owns := c.r.fs, c.ownership()
	c.forgetRemoved(owns)
	notes, omitted := fs.ledger.Notes()
	root := "/"
	if len(notes) > 0 && fs.pathOf != nil {
		root = fs.pathOf(c.r, cmp.Or(fs.root, cfs.RootIno))
	}
	for _, n := range notes {
		if slices.ContainsFunc(n.Writers, owns) {
			_, incomplete := fs.ledger.Incomplete(n.Ino)
			files = append(files, mountctl.LostFile{
				Path: loss.Path(pathBelow(root, string(n.Path))), Copy: n.Copy,
				Refused: fs.ledger.CheckFile(n.Ino) != nil, Incomplete: incomplete, OnlyIfMapped: n.OnlyIfMapped,
			})
		}
	}
	return files, omitted && len(files) > 0
}

// forgetRemoved ends the losses of the caller's listed files that have been removed or rewritten.
func (c *lossControl) forgetRemoved(owns func(loss.Writer) bool) {
	g := c.r.fs.guard
	notes, _ := g.b.ledger.Notes()
	for _, n := range notes {
		if slices.ContainsFunc(n.Writers, owns) && g.b.ledger.CheckFile(n.Ino) != nil && !g.forgetIfRemoved(c.r, n.Ino) {
			_ = g.checkIncomplete(c.r, n.Ino) // It is called for its effect on a rewritten file.
		}
	}
}

// clear frees the jobs and the files within the caller's reach.
func (c *lossControl) clear() (cleared mountctl.Cleared) {
	fs, owns := c.r.fs, c.ownership()
	c.forgetRemoved(owns)
	// A job that has just ended may still have its stop, and must not be counted.
	cleared.Jobs = len(c.jobs())
	user := c.asker.User
	if c.reach == reachJob { // The user's processes elsewhere are not the caller's to free.
		user = cfs.AnyUser
	}
	cleared.Files = fs.ledger.Clear(user, owns)
	cleared.Jobs = max(0, cleared.Jobs-len(c.jobs()))
	fs.metrics.stopped.Set(float64(fs.ledger.StoppedJobs()))
	if cleared != (mountctl.Cleared{}) {
		fs.log.Warn("losses were cleared", "by_user", c.asker.User.String(), "jobs", cleared.Jobs, "files", cleared.Files)
	}
	return cleared
}
