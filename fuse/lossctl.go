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
	// inherited are the stops that have passed to the caller for the volume of its directory.
	inherited []loss.Stop
	volume    cfs.VolumeID
	// heirOf has the writers of all stops that have passed to the caller, unless that is a container.
	heirOf []loss.Writer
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
		page.Files, page.Omitted = c.files(int(q.Skip))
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
	c.asker = r.fs.jobs.lookUp(r.pid, r.start).writer(&r.fs.jobs, cfs.UserOf(uid))
	switch {
	case status.InContainer || uid == unknownID:
		c.reach = reachJob
	case uid == 0:
		c.reach = reachAll
	default:
		c.reach = reachUser
	}
	if r.fs.ledger.HasUnseen() {
		c.findInherited()
	}
	return c
}

func (c *lossControl) findInherited() {
	ledger, heir := c.r.fs.ledger, c.asker
	heir.User = c.r.caller().User()
	// This passes on the stop of a job that has only just ended.
	_ = ledger.CheckHeir(c.r.caller())
	var err error
	if c.volume, err = c.r.caller().Volume(); err != nil {
		return
	}
	for _, stop := range ledger.Stops(cfs.AnyUser) {
		if stop.IsLimitedTo(heir, c.volume) {
			c.inherited = append(c.inherited, stop)
		}
		if heir.Role != loss.Contained && stop.HasPassedTo(heir) {
			c.heirOf = append(c.heirOf, stop.Writer)
		}
	}
}

// owns reports whether the losses of a writer are within the caller's reach.
func (c *lossControl) owns(w loss.Writer) bool {
	switch kind := w.JobKind(); {
	case c.reach == reachAll:
		return true
	case kind == loss.RunningProcesses:
		// If the mount knows neither users nor processes, it cannot recognize root either.
		return c.asker == loss.Writer{}
	case c.reach == reachUser && slices.Contains(w.Users(), c.asker.User):
		return true
	case kind == loss.WholeGroup:
		return w.InSameGroup(c.asker)
	}
	isSame := func(a, b loss.Writer) bool { return a.User == b.User && a.InSameGroup(b) }
	return isSame(w, c.asker) || isSame(w.Job(), c.asker.Job())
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

// ownership returns owns, extended by ownsByProcess and the inherited stops. The result does not
// read /proc.
func (c *lossControl) ownership() func(loss.Writer) bool {
	owned := c.ownsByProcess()
	if !c.r.fs.idmap { // Otherwise they may be any user's.
		owned = append(owned, c.heirOf...)
	}
	for _, stop := range c.inherited {
		// The losses in other volumes may be another tenant's.
		if stop.IsOnlyForVolumes() && len(stop.Volumes) == 1 {
			owned = append(owned, stop.Writer)
		}
	}
	return func(w loss.Writer) bool {
		return c.owns(w) || slices.Contains(owned, w) || slices.Contains(owned, w.Job())
	}
}

// jobs lists the stopped jobs that are running, and the stops that have passed to their users.
func (c *lossControl) jobs() (jobs []mountctl.StoppedJob) {
	owns, user := c.ownership(), c.asker.User
	if c.reach == reachAll {
		user = cfs.AnyUser
	}
	for _, stop := range c.r.fs.ledger.Stops(user) {
		// The stop of an unknown writer concerns everybody.
		isSame := func(s loss.Stop) bool { return s.Writer == stop.Writer }
		isInherited := slices.ContainsFunc(c.inherited, isSame) || slices.Contains(c.heirOf, stop.Writer)
		if !owns(stop.Writer) && !isInherited && stop.JobKind() != loss.RunningProcesses {
			continue
		}
		seen := c.survey.look(stop, true)
		stop.State = seen.state
		if !stop.IsInForce() {
			continue
		}
		job := mountctl.StoppedJob{Kind: stop.JobKind(), Name: loss.Path(c.survey.name(stop, seen)), User: stop.User, Since: loss.TimeOf(stop.Ticks), Processes: len(seen.members)}
		job.PassedOn = stop.IsPassedOn()
		job.OnlyVolumes = job.PassedOn && stop.IsOnlyForVolumes()
		for _, p := range seen.members[:min(len(seen.members), mountctl.MaxListedPIDs)] {
			job.PIDs = append(job.PIDs, p.pid)
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// files lists the lost changes, and reports whether there are more than the mount remembers. The
// reply starts after skip of them.
func (c *lossControl) files(skip int) (files []mountctl.LostFile, omitted bool) {
	fs, owns := c.r.fs, c.ownership()
	if skip == 0 { // A later page would shift the list.
		c.forgetRemoved(owns)
	}
	notes, omitted := fs.ledger.Notes()
	notes = slices.DeleteFunc(notes, func(n loss.Note) bool { return !slices.ContainsFunc(n.Writers, owns) })
	notes = c.addIncomplete(notes, owns, skip)
	root := "/"
	if len(notes) > 0 && fs.pathOf != nil {
		root = fs.pathOf(c.r, cmp.Or(fs.root, cfs.RootIno))
	}
	for _, n := range notes {
		_, incomplete := fs.ledger.Incomplete(n.Ino)
		files = append(files, mountctl.LostFile{
			Path: loss.Path(pathBelow(root, string(n.Path))), Copy: n.Copy,
			Refused: fs.ledger.CheckFile(n.Ino) != nil, Incomplete: incomplete, OnlyIfMapped: n.OnlyIfMapped,
		})
	}
	return files, omitted && len(files) > 0
}

// addIncomplete adds the unreadable files that have no note, and gives all their current paths.
// It looks up only those that a reply can hold after skip, because each takes requests.
func (c *lossControl) addIncomplete(notes []loss.Note, owns func(loss.Writer) bool, skip int) []loss.Note {
	fs, noted := c.r.fs, map[cfs.Ino]bool{}
	for _, n := range notes {
		noted[n.Ino] = true
	}
	for _, i := range fs.ledger.IncompleteFiles(owns) {
		if !noted[i] {
			notes = append(notes, loss.Note{Ino: i})
		}
	}
	for at := skip; at < min(len(notes), skip+mountctl.MaxPageItems) && fs.pathOf != nil; at++ {
		if _, incomplete := fs.ledger.Incomplete(notes[at].Ino); incomplete {
			notes[at].Path = loss.Path(fs.pathOf(c.r, notes[at].Ino))
		}
	}
	return notes
}

// forgetRemoved ends the losses of the caller's listed files that have been removed or rewritten.
func (c *lossControl) forgetRemoved(owns func(loss.Writer) bool) {
	g := c.r.fs.guard
	notes, _ := g.b.ledger.Notes()
	files := g.b.ledger.IncompleteFiles(owns)
	for _, n := range notes {
		if slices.ContainsFunc(n.Writers, owns) && g.b.ledger.CheckFile(n.Ino) != nil {
			files = append(files, n.Ino)
		}
	}
	slices.Sort(files)
	for _, i := range slices.Compact(files) {
		if !g.forgetIfRemoved(c.r, i) {
			_ = g.checkIncomplete(c.r, i) // It is called for its effect on a rewritten file.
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
	for _, stop := range c.inherited {
		fs.ledger.FreeVolume(stop, c.volume)
		c.heirOf = slices.DeleteFunc(c.heirOf, func(w loss.Writer) bool { return w == stop.Writer })
	}
	c.inherited = nil
	cleared.Jobs = max(0, cleared.Jobs-len(c.jobs()))
	fs.metrics.stopped.Set(float64(fs.ledger.StoppedJobs()))
	if cleared != (mountctl.Cleared{}) {
		fs.log.Warn("losses were cleared", "by_user", c.asker.User.String(), "jobs", cleared.Jobs, "files", cleared.Files)
	}
	return cleared
}
