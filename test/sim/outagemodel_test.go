package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The files of a taskState.
const (
	noFile = iota
	oldFile
	jobFile
	rivalFile
)

// taskNames are the names of a task's directory, one letter each. The rival contests the first.
const taskNames = "xytz"

// These letters identify the writer of a cell, a mode or a time. Each write of a job has its own
// lowercase letter.
const byJob, byRival, hole = 'J', 'R', '.'

// modelFile has one letter for each cell. mode and mtime are byJob, byRival or 0.
type modelFile struct {
	cells       string
	mode, mtime byte
	isDir       bool
}

// taskState is the model of a task's directory.
type taskState struct {
	names [len(taskNames)]int
	files [rivalFile + 1]modelFile
	open  int // the file that the job has open

	changed          int // the file that the rival has changed
	truncated, timed bool
}

func (s *taskState) at(name byte) *int { return &s.names[strings.IndexByte(taskNames, name)] }

// write sets a cell of a file, or appends one if cell is negative.
func (s *taskState) write(file, cell int, letter byte) bool {
	f := &s.files[file]
	if cell < 0 {
		cell = len(f.cells)
	}
	cells := []byte(f.cells + strings.Repeat(string(hole), max(0, cell+1-len(f.cells))))
	cells[cell] = letter
	f.cells, f.mtime = string(cells), 0
	return file != noFile
}

func (s *taskState) rename(from, to byte) bool {
	file := *s.at(from)
	*s.at(from), *s.at(to) = noFile, file
	return file != noFile
}

// taskView is what a mount finds under each of taskNames.
type taskView [len(taskNames)]string

func (f modelFile) String() string {
	return fmt.Sprintf("{%s mode:%c mtime:%c dir:%t}", f.cells, max(f.mode, '-'), max(f.mtime, '-'), f.isDir)
}

func (s *taskState) view() (v taskView) {
	for i, file := range s.names {
		if file != noFile {
			v[i] = s.files[file].String()
		}
	}
	return v
}

// keepsRivals reports whether a step that has led from old to s leaves the rival's change intact.
func (s *taskState) keepsRivals(old *taskState, step *taskStep) bool {
	name := slices.Index(old.names[:], old.changed)
	if old.changed == noFile || name < 0 {
		return true
	}
	was, is := old.files[old.changed], s.files[old.changed]
	if old.changed == rivalFile {
		return was == is && s.names[name] == rivalFile
	}
	return slices.Contains(s.names[:], old.changed) &&
		strings.Count(is.cells, string(byRival)) == strings.Count(was.cells, string(byRival)) &&
		(was.mode != byRival || is.mode == byRival) &&
		(!old.timed || is.mtime != byJob || was.mtime == byJob) &&
		(!old.truncated || step.cell < 0 || is.cells == was.cells)
}

type stepKind int

const (
	changesNames stepKind = iota
	changesAttrs
	truncatesFile
	writesCell
	closesFile
	syncsFile
)

// party is a user of a mount.
type party struct {
	mount int // the index in the group that is cut off
	uid   uint32
}

// taskStep is a call of a job.
type taskStep struct {
	interval
	what string
	kind stepKind
	party
	// effect changes the state, and reports whether the call can succeed in it.
	effect func(*taskState) bool
	letter byte // of a write
	cell   int  // of a write; negative for an append
	// private is set if the step changes nothing that the rival can change.
	private bool
	renames bool
	// claims is set for a claim on x, and commits if the step is durable when it returns.
	claims, commits bool
	saved           bool // a recovery file has its data, or that of the job's next write to the cell
	refused         bool // it has failed because its job was stopped by another task's loss
	err             error
}

// rivalCall is what another mount does to x during the outage.
type rivalCall struct {
	interval
	what string
	// effect changes the state, and reports whether the call can have its actual result in it.
	effect func(*taskState) bool
	// conflicts is set if it has changed x or its file, breaks if it has changed the name.
	conflicts, breaks, tookLock bool
}

// taskHistory is the calls on one directory, and what they have left.
type taskHistory struct {
	initial taskState
	steps   []*taskStep
	rival   rivalCall
	final   taskView
	// mayHaveLost is set by outageHistory.check if some explanation has a lost or failed step.
	mayHaveLost bool
}

// fence is what has become of a party's uncommitted changes as a whole.
type fence int

const (
	notFenced   fence = iota
	fencedLater       // after its first return, so it may have replayed some changes
	fencedWhileAway
)

// outageHistory is the tasks of a group of mounts that was cut off between two moments.
type outageHistory struct {
	cut, healed int64
	// brief is set if the cut was too short for others to stop waiting.
	brief  bool
	fences map[party]fence
	tasks  []*taskHistory
}

// fate is what has become of a step: it took effect before or after the rival's call, or never.
type fate int

const (
	beforeRival fate = iota
	afterRival
	lost
)

// lossRule reports whether a change of names may depend on lost data, and whether it must.
type lossRule func(*taskStep) (may, must bool)

// explain returns all assignments of fates to the steps that the rules permit, and that lead to the
// final state.
func (o *outageHistory) explain(t *taskHistory, depends lossRule) (all [][]fate) {
	var assign func(fates []fate)
	assign = func(fates []fate) {
		if len(fates) == len(t.steps) {
			if o.reproduces(t, fates, depends) {
				all = append(all, slices.Clone(fates))
			}
			return
		}
		for f := range lost + 1 {
			if o.permits(t, fates, f, depends) {
				assign(append(fates, f))
			}
		}
	}
	assign(nil)
	return all
}

// permits reports whether the step after those with the given fates can have the fate f.
func (o *outageHistory) permits(t *taskHistory, fates []fate, f fate, depends lossRule) bool {
	step := t.steps[len(fates)]
	var overtakes, unreported, failed bool
	for i, earlier := range t.steps[:len(fates)] {
		if earlier.mount == step.mount {
			overtakes = overtakes || fates[i] == afterRival
			unreported = earlier.err == nil && (unreported || fates[i] == lost && earlier.kind == writesCell)
			failed = failed || fates[i] == lost || earlier.err != nil
		}
	}
	buffered := step.err == nil && o.cut < step.start && step.end < o.healed
	_, mustDrop := depends(step)
	switch {
	case f == beforeRival && (overtakes || step.start > t.rival.end):
		return false
	case step.kind == closesFile || step.kind == syncsFile:
		if step.err != nil {
			return f != lost && (failed || o.fences[step.party] != notFenced)
		}
		return f != lost && (step.kind == closesFile || !unreported)
	case step.commits && buffered:
		return false
	case f == lost:
		return step.err != nil || !step.commits && (step.kind != writesCell || step.saved)
	case mustDrop || buffered && o.fences[step.party] == fencedWhileAway:
		return false
	case f == beforeRival:
		return step.start < o.cut || t.rival.end > o.healed
	}
	return !(t.rival.tookLock && step.kind == writesCell) && !(step.commits && step.end < t.rival.start)
}

// reproduces reports whether the fates lead to the final state, whether each loss and each error
// has a cause, and whether the rival's change has survived the older steps.
func (o *outageHistory) reproduces(t *taskHistory, fates []fate, depends lossRule) bool {
	state := t.initial
	for i, step := range t.steps {
		if fates[i] == beforeRival && !step.effect(&state) {
			return false
		}
	}
	if !t.rival.effect(&state) {
		return false
	}
	for i, step := range t.steps {
		next := state
		possible := step.effect(&next)
		if fates[i] == afterRival {
			if !possible || step.end < t.rival.start && !next.keepsRivals(&state, step) {
				return false
			}
			state = next
		}
		if step.kind >= closesFile || fates[i] != lost && step.err == nil {
			continue
		}
		mayDepend, _ := depends(step)
		conflicts := t.rival.conflicts && !step.private && (!o.brief || step.err != nil)
		follows := slices.Contains(fates[:i], lost) && (!possible || step.err != nil)
		if !conflicts && !mayDepend && !follows && !step.refused && o.fences[step.party] == notFenced {
			return false
		}
	}
	return state.view() == t.final
}

// lostClose returns the close of a file that has lost one of the given kinds of step, or nil.
func (t *taskHistory) lostClose(fates []fate, kinds ...stepKind) *taskStep {
	isLost := false
	for i, step := range t.steps {
		if isLost = isLost || fates[i] == lost && step.err == nil && slices.Contains(kinds, step.kind); isLost && step.kind == closesFile {
			return step
		}
	}
	return nil
}

// verdict counts the fates that a check has proved.
type verdict struct{ replayed, conflicts, dependents int }

// check returns an error for the first task that has no explanation. A change of names depends on
// the data of each file that its party has closed before, and on its earlier renames, so the tasks
// are judged together. No two users share a file, so none may lose anything because of another.
func (o *outageHistory) check() (v verdict, _ error) {
	var mayBeLost, mustBeLost []*taskStep // closes and renames
	for _, t := range o.tasks {
		all := o.explain(t, func(s *taskStep) (may, must bool) { return s.kind == changesNames, false })
		for _, fates := range all {
			if c := t.lostClose(fates, writesCell, truncatesFile); c != nil {
				mayBeLost = append(mayBeLost, c)
			}
			for i, step := range t.steps {
				if step.renames && fates[i] == lost && step.err == nil && t.rival.conflicts {
					mayBeLost = append(mayBeLost, step)
				}
			}
		}
		if len(all) > 0 && !slices.ContainsFunc(all, func(fates []fate) bool { return t.lostClose(fates, writesCell) == nil }) {
			mustBeLost = append(mustBeLost, t.lostClose(all[0], writesCell))
		}
	}
	depends := func(s *taskStep) (may, must bool) {
		may = slices.ContainsFunc(mayBeLost, func(c *taskStep) bool { return c != s && c.party == s.party && c.start < s.end })
		must = slices.ContainsFunc(mustBeLost, func(c *taskStep) bool { return c.party == s.party && c.err == nil && c.end < s.start })
		return s.kind == changesNames && may, s.kind == changesNames && must && s.start < o.healed
	}
	for _, t := range o.tasks {
		all := o.explain(t, depends)
		if len(all) == 0 {
			return v, fmt.Errorf("no replay explains %s\nthe cut lasted from %d to %d, with the fences %v", t, o.cut, o.healed, o.fences)
		}
		for i, step := range t.steps {
			t.mayHaveLost = t.mayHaveLost || step.err != nil || slices.ContainsFunc(all, func(fates []fate) bool { return fates[i] == lost })
			_, dependent := depends(step)
			switch {
			case o.brief || step.kind >= closesFile || step.start < o.cut || step.end > o.healed || o.fences[step.party] != notFenced:
			case dependent:
				v.dependents++
			case !slices.ContainsFunc(all, func(fates []fate) bool { return fates[i] == lost }):
				v.replayed++
			case !slices.ContainsFunc(all, func(fates []fate) bool { return fates[i] != lost }):
				v.conflicts++
			}
		}
	}
	return v, nil
}

func (t *taskHistory) String() string {
	text := fmt.Sprintf("%q, which was %q, after %s during %v (conflicts: %t), and:", t.final, t.initial.view(), t.rival.what, t.rival.interval, t.rival.conflicts)
	for _, s := range t.steps {
		text += fmt.Sprintf("\n\t%s by %+v during %v: error %v, saved %t", s.what, s.party, s.interval, s.err, s.saved)
	}
	return text
}

func TestOutageHistory(t *testing.T) {
	// During the cut, a job overwrites x and closes it. It then creates y in another directory.
	for name, c := range map[string]struct {
		rivalWrites, saved, created bool
		fence                       fence
		cells                       string
		legal                       bool
		creator                     uint32
	}{
		"replayed":                    {cells: "a", created: true, legal: true},
		"lost without a conflict":     {cells: "o", saved: true},
		"name lost without a cause":   {cells: "a"},
		"lost to a conflict":          {rivalWrites: true, cells: "R", saved: true, legal: true},
		"newer data replaced":         {rivalWrites: true, cells: "a", created: true},
		"no recovery file":            {rivalWrites: true, cells: "R"},
		"name overtakes lost data":    {rivalWrites: true, cells: "R", saved: true, created: true},
		"fenced":                      {fence: fencedWhileAway, cells: "o", saved: true, legal: true},
		"another user's name is kept": {rivalWrites: true, cells: "R", saved: true, created: true, creator: 1, legal: true},
		"another user's name is lost": {rivalWrites: true, cells: "R", saved: true, creator: 1},
		"another user is fenced too":  {fence: fencedWhileAway, cells: "o", saved: true, creator: 1},
		"replayed despite a fence":    {fence: fencedWhileAway, cells: "a"},
	} {
		first := &taskHistory{final: taskView{modelFile{cells: c.cells}.String()}, steps: []*taskStep{
			{interval: interval{2, 3}, kind: writesCell, saved: c.saved, effect: func(s *taskState) bool { return s.write(oldFile, 0, 'a') }},
			{interval: interval{4, 5}, kind: closesFile, effect: noEffect},
		}}
		first.initial.names[0], first.initial.files[oldFile].cells = oldFile, "o"
		first.rival = rivalCall{interval: interval{8, 9}, conflicts: c.rivalWrites, effect: func(s *taskState) bool {
			s.changed = oldFile
			return !c.rivalWrites || s.write(oldFile, 0, byRival)
		}}
		second := &taskHistory{rival: rivalCall{interval: interval{8, 9}, effect: noEffect}, steps: []*taskStep{
			{interval: interval{6, 7}, party: party{uid: c.creator}, effect: func(s *taskState) bool { *s.at('y') = jobFile; return true }},
		}}
		if c.created {
			second.final[1] = modelFile{}.String()
		}
		o := outageHistory{cut: 1, healed: 10, fences: map[party]fence{{}: c.fence}, tasks: []*taskHistory{first, second}}
		if _, err := o.check(); (err == nil) != c.legal {
			t.Errorf("%s: got %v, want legal = %t", name, err, c.legal)
		}
	}
}

func noEffect(*taskState) bool { return true }
