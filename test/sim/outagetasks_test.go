package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/linear"
)

// The modes and the modification times that a job and its rival set.
const (
	jobMode, rivalMode   = 0o600, 0o640
	jobMtime, rivalMtime = 1e18, 11e17
)

// task is a short job on a mount that is cut off, and one call of a rival on another mount. Both
// work on the name x in the task's own directory.
type task struct {
	taskHistory
	*outage
	rng       *rand.Rand
	name      string // of the directory
	dir, ino  cfs.Ino
	cellBytes int
	job       taskJob
	mount     int      // of the job
	user      cfs.Cred // of the job
	other     *mount   // of the rival
	// contested is set if another mount has changed the directory before.
	contested bool

	calls     map[*taskStep]func(context.Context) error
	files     map[int]openFile // by mount
	otherFile openFile         // the rival's, if it has x open from the start
	hot       int              // a cell that the job writes
	since     time.Time        // when the rival began to wait
}

// taskJob is a kind of job.
type taskJob struct {
	// script makes the calls that precede the cut, and adds the steps.
	script func(*task, context.Context) error
	// creates is set if x does not exist at the start.
	creates bool
	// fences lists the rivals that may fence the job's user.
	fences []string
}

var nameRivals = []string{"create", "replace", "unlink", "rename", "retake"}

var taskJobs = map[string]taskJob{
	"overwrite": {script: func(t *task, ctx context.Context) error { return t.openAndWrite(ctx, 0, t.hot, t.rng.IntN(5)) }},
	"append":    {script: func(t *task, ctx context.Context) error { return t.openAndWrite(ctx, os.O_APPEND, -1, -1) }},
	"rewrite": {script: func(t *task, ctx context.Context) error {
		t.add("truncate", truncatesFile, func(ctx context.Context) error { return t.setAttr(ctx, cfs.SetSize, cfs.Attr{}) },
			func(s *taskState) bool { s.files[s.open].cells = ""; return true })
		return t.openAndWrite(ctx, 0, 0, 1)
	}},
	"strided": {script: (*task).writeStrided},
	"lock": {fences: []string{"lock"}, script: func(t *task, ctx context.Context) error {
		t.write(t.mount, t.hot)
		if err := t.openOld(ctx, t.mount, 0); err != nil {
			return err
		}
		return t.files[t.mount].SetLock(ctx, wholeFile, false)
	}},
	"chmod":  {script: func(t *task, _ context.Context) error { t.chmod(); return nil }},
	"utimes": {script: func(t *task, _ context.Context) error { t.utimes(); return nil }},
	"rename": {script: func(t *task, _ context.Context) error { t.rename('x', 'y'); return nil }},
	"unlink": {script: func(t *task, _ context.Context) error {
		t.add("unlink", changesNames, func(ctx context.Context) error { return t.group[t.mount].Unlink(ctx, t.user, t.dir, "x") },
			func(s *taskState) bool { old := *s.at('x'); *s.at('x') = noFile; return old != noFile })
		return nil
	}},
	"publish": {script: func(t *task, _ context.Context) error {
		t.initial.open = noFile
		t.create('t', 0)
		t.write(t.mount, 0)
		t.close(t.mount)
		for _, step := range t.steps {
			step.private = true
		}
		t.rename('t', 'x')
		return nil
	}},
	"create": {creates: true, script: func(t *task, _ context.Context) error {
		t.create('x', 0)
		if t.write(t.mount, t.hot); t.rng.IntN(3) == 0 { // as cp -p does
			t.utimes()
			t.chmod()
		}
		t.maybeClose()
		return nil
	}},
	"claim": {creates: true, fences: nameRivals, script: func(t *task, _ context.Context) error {
		t.create('x', os.O_EXCL)
		t.write(t.mount, 0)
		t.maybeClose()
		return nil
	}},
	"mkdir": {creates: true, fences: nameRivals, script: func(t *task, _ context.Context) error {
		step := t.add("mkdir", changesNames, func(ctx context.Context) error {
			return errorOf(t.group[t.mount].Mkdir(ctx, t.user, t.dir, "x", 0o755))
		},
			func(s *taskState) bool {
				free := *s.at('x') == noFile
				*s.at('x'), s.files[jobFile].isDir = jobFile, true
				return free
			})
		step.claims, step.commits = true, t.contested
		return nil
	}},
	"lock file": {creates: true, fences: nameRivals, script: func(t *task, ctx context.Context) error {
		*t.initial.at('x') = oldFile
		return t.group[t.mount].writeFileAs(ctx, t.user, t.dir, "x", os.O_EXCL, nil)
	}},
}

// cellData returns the bytes of a cell that has a letter.
func (t *task) cellData(letter byte) []byte {
	if letter == hole {
		return make([]byte, t.cellBytes)
	}
	return content(uint64(letter), uint64(t.dir), t.cellBytes)
}

// prepare creates the directory and x on either mount, and runs the job's script.
func (t *task) prepare(ctx context.Context) (err error) {
	m := t.group[t.mount]
	owner := pick(t.rng, m, m, t.other)
	if t.dir, err = owner.Mkdir(ctx, root, t.top, t.name, 0o777); err != nil {
		return err
	}
	if err := owner.writeFile(ctx, t.dir, "first", 0, nil); err != nil {
		return err
	}
	t.contested = owner != m
	for i := range 3 { // The job's mount may get the directory's lease.
		if err := m.writeFile(ctx, t.dir, fmt.Sprint("earlier-", i), 0, nil); err != nil {
			return err
		}
	}
	if !t.job.creates {
		if err := owner.writeFileAs(ctx, t.user, t.dir, "x", 0, bytes.Repeat(t.cellData('o'), 3)); err != nil {
			return err
		}
		attr, err := m.Lookup(ctx, root, t.dir, "x")
		if err != nil {
			return err
		}
		t.ino, t.initial.open, *t.initial.at('x'), t.initial.files[oldFile].cells = attr.Ino, oldFile, oldFile, "ooo"
	}
	return t.job.script(t, ctx)
}

func (t *task) add(what string, kind stepKind, call func(context.Context) error, effect func(*taskState) bool) *taskStep {
	step := &taskStep{what: what, kind: kind, party: party{t.mount, t.user.UID}, effect: effect}
	t.steps, t.calls[step] = append(t.steps, step), call
	return step
}

func (t *task) openOld(ctx context.Context, mount, flags int) error {
	f, err := t.group[mount].Open(ctx, t.user, t.ino, os.O_RDWR|flags)
	if err == nil {
		t.files[mount] = f
	}
	return err
}

func (t *task) openAndWrite(ctx context.Context, flags int, cells ...int) error {
	for _, cell := range cells {
		t.write(t.mount, cell)
	}
	t.maybeClose()
	return t.openOld(ctx, t.mount, flags)
}

// writeStrided has all mounts of the group earn range leases on a file that the rival has open.
func (t *task) writeStrided(ctx context.Context) (err error) {
	const earlier = 6
	stride := len(t.group) + 1
	if t.otherFile, err = t.other.Open(ctx, root, t.ino, os.O_RDWR); err != nil {
		t.otherFile = nil
		return err
	}
	for rank := range t.group {
		if err := t.openOld(ctx, rank, 0); err != nil {
			return err
		}
	}
	for rank := range t.group {
		for i := range earlier {
			t.initial.write(oldFile, i*stride+rank, 'o')
			err = errors.Join(err, errorOf(t.files[rank].WriteAt(ctx, t.cellData('o'), uint64((i*stride+rank)*t.cellBytes))))
		}
		err = errors.Join(err, t.files[rank].Sync(ctx))
		t.write(rank, earlier*stride+rank)
	}
	t.hot = (earlier+1)*stride + t.mount
	t.write(t.mount, t.hot)
	return err
}

func (t *task) write(mount, cell int) {
	letter := byte('a' + len(t.steps))
	step := t.add(fmt.Sprintf("write %c at %d", letter, cell), writesCell, func(ctx context.Context) error {
		return errorOf(t.files[mount].WriteAt(ctx, t.cellData(letter), uint64(max(cell, 0)*t.cellBytes)))
	}, func(s *taskState) bool { return s.write(s.open, cell, letter) })
	step.mount, step.letter, step.cell = mount, letter, cell
}

func (t *task) create(name byte, flags int) {
	step := t.add(fmt.Sprintf("create %c with flags %#x", name, flags), changesNames, func(ctx context.Context) error {
		f, err := t.group[t.mount].OpenAt(ctx, t.user, t.dir, string(name), os.O_RDWR|os.O_CREATE|flags)
		if err == nil {
			t.files[t.mount] = f
		}
		return err
	}, func(s *taskState) bool {
		free := *s.at(name) == noFile
		if free {
			*s.at(name) = jobFile
		}
		s.open = *s.at(name)
		return free || flags == 0
	})
	step.claims, step.commits = flags != 0, flags != 0 && t.contested
}

func (t *task) rename(from, to byte) {
	t.add(fmt.Sprintf("rename %c to %c", from, to), changesNames, func(ctx context.Context) error {
		return t.group[t.mount].Rename(ctx, t.user, t.dir, string(from), t.dir, string(to), 0)
	}, func(s *taskState) bool { return s.rename(from, to) }).renames = true
}

func (t *task) setAttr(ctx context.Context, mask cfs.SetMask, to cfs.Attr) error {
	if t.ino == 0 {
		attr, err := t.files[t.mount].Attr(ctx)
		if err != nil {
			return err
		}
		t.ino = attr.Ino
	}
	return t.group[t.mount].SetAttr(ctx, t.user, t.ino, mask, to)
}

func (t *task) chmod() {
	t.add("chmod", changesAttrs, func(ctx context.Context) error { return t.setAttr(ctx, cfs.SetMode, cfs.Attr{Mode: jobMode}) },
		func(s *taskState) bool { s.files[s.open].mode = byJob; return s.open != noFile })
}

func (t *task) utimes() {
	t.add("utimes", changesAttrs, func(ctx context.Context) error { return t.setAttr(ctx, cfs.SetMtime, cfs.Attr{MtimeNS: jobMtime}) },
		func(s *taskState) bool { s.files[s.open].mtime = byJob; return s.open != noFile })
}

func (t *task) close(mount int) *taskStep {
	step := t.add("close", closesFile, func(ctx context.Context) error { return t.files[mount].Close(ctx) }, noEffect)
	step.mount = mount
	return step
}

func (t *task) maybeClose() {
	if t.rng.IntN(3) > 0 {
		t.close(t.mount)
	}
}

// perform makes the calls of one mount's steps. After an error it only closes the file.
func (t *task) perform(ctx context.Context, mount int, steps []*taskStep) {
	failed := false
	for _, step := range steps {
		if step.mount != mount || failed && (step.kind != closesFile || t.files[mount] == nil) {
			continue
		}
		step.start = t.clock.Add(1)
		step.err = t.calls[step](ctx)
		step.end, failed = t.clock.Add(1), failed || step.err != nil
		t.world.Log.Info("STEP "+t.name+": "+step.what, "at", t.group[mount].name, "during", step.interval, "err", step.err)
	}
}

// finish syncs and closes the files that the job has kept open.
func (t *task) finish(ctx context.Context) {
	t.steps = slices.DeleteFunc(t.steps, func(s *taskStep) bool { return s.start == 0 })
	closed := slices.ContainsFunc(t.steps, func(s *taskStep) bool { return s.kind == closesFile })
	for mount := range t.group {
		if f := t.files[mount]; f != nil && !closed {
			sync := t.add("fsync", syncsFile, f.Sync, noEffect)
			sync.mount = mount
			t.perform(ctx, mount, []*taskStep{sync, t.close(mount)})
		}
	}
	if t.otherFile != nil {
		t.note(t.other, t.otherFile.Close(ctx), "close x in %s", t.name)
	}
}

// A taskRival makes the rival's call, and sets its effect.
type taskRival func(*task, context.Context) error

// bystanders are the rivals that change nothing that the job uses.
var bystanders = map[string]taskRival{
	"nothing": func(*task, context.Context) error { return nil },
	"read": func(t *task, ctx context.Context) error {
		data, err := t.other.readFile(ctx, t.dir, "x")
		if cfs.KindOf(err) == cfs.IsDir {
			return nil
		}
		t.observe(func(s *taskState) bool {
			file := *s.at('x')
			return (file != noFile) == (err == nil) && s.files[file].cells == t.decode(data) || s.files[file].isDir
		})
		return err
	},
	"list": func(t *task, ctx context.Context) error {
		names, err := t.other.list(ctx, t.dir)
		t.observe(func(s *taskState) bool {
			return !slices.ContainsFunc([]byte(taskNames), func(n byte) bool { return (*s.at(n) != noFile) != slices.Contains(names, string(n)) })
		})
		return err
	},
	"create another name": func(t *task, ctx context.Context) error {
		return t.other.writeFile(ctx, t.dir, "other", os.O_EXCL, nil)
	},
	"snapshot": func(t *task, ctx context.Context) error {
		_, err := t.Admin.CreateSnapshot(ctx, t.path(), t.name)
		// An administrator's request times out about when the wait for the job's mount ends.
		for i := 0; i < 2 && t.calm && linear.Indefinite(err); i++ {
			_, err = t.Admin.CreateSnapshot(ctx, t.path(), t.name)
		}
		t.deleteSnapshot(t.path(), t.name)
		if !t.calm { // A fault may fail it.
			return nil
		}
		return err
	},
}

// observe requires that the rival has seen a state of the model, unless requests that were sent
// before the cut, or the replay, may have changed it during the call.
func (t *task) observe(sees func(*taskState) bool) {
	if t.calm && t.healed.Load() == never {
		t.rival.effect = sees
	}
}

// writeBeside writes a record of a strided file that no rank of the job writes.
func (t *task) writeBeside(ctx context.Context) error {
	cell := t.hot - t.mount - 1
	t.rival.effect = func(s *taskState) bool { s.changed = oldFile; return s.write(oldFile, cell, byRival) }
	return errors.Join(errorOf(t.otherFile.WriteAt(ctx, t.cellData(byRival), uint64(cell*t.cellBytes))), t.otherFile.Sync(ctx))
}

// competitors are the rivals that change x or its file.
var competitors = map[string]taskRival{
	"write":  func(t *task, ctx context.Context) error { return t.rivalWrite(ctx, 0, t.hot) },
	"append": func(t *task, ctx context.Context) error { return t.rivalWrite(ctx, os.O_APPEND, -1) },
	"truncate": func(t *task, ctx context.Context) error {
		return t.rivalSetAttr(ctx, cfs.SetSize, cfs.Attr{Size: uint64(t.cellBytes)}, func(s *taskState, f *modelFile) {
			f.cells, f.mtime, s.truncated = (f.cells + string(hole))[:1], 0, f.cells != "" && len(f.cells) != 1
		})
	},
	"chmod": func(t *task, ctx context.Context) error {
		return t.rivalSetAttr(ctx, cfs.SetMode, cfs.Attr{Mode: rivalMode}, func(_ *taskState, f *modelFile) { f.mode = byRival })
	},
	"utimes": func(t *task, ctx context.Context) error {
		return t.rivalSetAttr(ctx, cfs.SetMtime, cfs.Attr{MtimeNS: rivalMtime}, func(s *taskState, f *modelFile) { f.mtime, s.timed = byRival, true })
	},
	"unlink": func(t *task, ctx context.Context) error {
		return t.rivalDid(t.other.Unlink(ctx, root, t.dir, "x"), func(s *taskState, _ *modelFile) { *s.at('x') = noFile })
	},
	"rename": func(t *task, ctx context.Context) error {
		return t.rivalDid(t.other.Rename(ctx, root, t.dir, "x", t.dir, "z", 0), func(s *taskState, _ *modelFile) { s.rename('x', 'z') })
	},
	"replace": func(t *task, ctx context.Context) error {
		t.rival.effect = func(s *taskState) bool {
			*s.at('x'), s.changed = rivalFile, rivalFile
			return s.write(rivalFile, 0, byRival)
		}
		if err := t.other.writeFile(ctx, t.dir, "other", 0, t.cellData(byRival)); err != nil {
			return err
		}
		return errors.Join(t.other.Rename(ctx, root, t.dir, "other", t.dir, "x", 0), t.other.SyncDir(ctx, t.dir))
	},
	"retake": func(t *task, ctx context.Context) error {
		t.rival.effect = func(s *taskState) bool { *s.at('x'), s.changed = rivalFile, rivalFile; return true }
		return errors.Join(t.other.Unlink(ctx, root, t.dir, "x"), t.other.writeFile(ctx, t.dir, "x", os.O_EXCL, nil))
	},
	"create": func(t *task, ctx context.Context) error {
		err := t.other.writeFile(ctx, t.dir, "x", os.O_EXCL, nil)
		t.rival.effect = func(s *taskState) bool {
			free := *s.at('x') == noFile
			if free {
				*s.at('x'), s.changed = rivalFile, rivalFile
			}
			return free == (err == nil)
		}
		return err
	},
}

// takeLock tries to lock x until the cut ends, and writes to it under the lock.
func (t *task) takeLock(ctx context.Context) error {
	return t.other.withFile(ctx, t.dir, "x", os.O_RDWR, func(f openFile) error {
		err := f.SetLock(ctx, wholeFile, false)
		for i := 0; cfs.Errno(err) == syscall.EAGAIN && t.healed.Load() == never && i < 30; i++ {
			time.Sleep(time.Second)
			t.since = time.Now()
			err = f.SetLock(ctx, wholeFile, false)
		}
		if cfs.Errno(err) == syscall.EAGAIN {
			return nil
		}
		if err != nil {
			return err
		}
		t.rival.tookLock = true
		err = errors.Join(errorOf(f.WriteAt(ctx, t.cellData(byRival), 0)), f.Sync(ctx))
		return t.rivalDid(err, func(s *taskState, _ *modelFile) { s.write(s.changed, 0, byRival) })
	})
}

// rivalDid sets the effect of a call that needs x to exist. It then commits the call.
func (t *task) rivalDid(err error, change func(*taskState, *modelFile)) error {
	t.rival.effect = func(s *taskState) bool {
		file := *s.at('x')
		if err != nil { // The file may have lost its name after the lookup.
			return file == noFile || t.rival.end > t.healed.Load()
		}
		s.changed = file
		change(s, &s.files[file])
		return file != noFile
	}
	if err != nil {
		return err
	}
	return t.other.client.SyncAll(within(callTimeout))
}

func (t *task) rivalWrite(ctx context.Context, flags, cell int) error {
	err := t.other.withFile(ctx, t.dir, "x", os.O_WRONLY|flags, func(f openFile) error {
		return errors.Join(errorOf(f.WriteAt(ctx, t.cellData(byRival), uint64(max(cell, 0)*t.cellBytes))), f.Sync(ctx))
	})
	return t.rivalDid(err, func(s *taskState, _ *modelFile) { s.timed = s.write(s.changed, cell, byRival) })
}

func (t *task) rivalSetAttr(ctx context.Context, mask cfs.SetMask, to cfs.Attr, change func(*taskState, *modelFile)) error {
	attr, err := t.other.Lookup(ctx, root, t.dir, "x")
	if err == nil {
		err = t.other.SetAttr(ctx, root, attr.Ino, mask, to)
	}
	return t.rivalDid(err, change)
}

// decode returns the letter of each cell, and "?" for foreign bytes.
func (t *task) decode(data []byte) (cells string) {
	const letters = "oabcdefgh" + string(byRival) + string(hole)
	for cell := range slices.Chunk(data, t.cellBytes) {
		i := strings.IndexFunc(letters, func(letter rune) bool { return bytes.Equal(cell, t.cellData(byte(letter))) })
		cells += ("?" + letters)[i+1 : i+2]
	}
	return cells
}

// viewOn reads the task's directory.
func (t *task) viewOn(ctx context.Context, m *mount) (v taskView, _ error) {
	for i, name := range taskNames {
		attr, err := m.Lookup(ctx, root, t.dir, string(name))
		if cfs.KindOf(err) == cfs.NotFound {
			continue
		}
		f := modelFile{isDir: attr.IsDir()}
		if err == nil && !f.isDir {
			var data []byte
			data, err = m.readFile(ctx, t.dir, string(name))
			f.cells = t.decode(data)
		}
		if err != nil {
			return v, err
		}
		f.mode = map[uint32]byte{jobMode: byJob, rivalMode: byRival}[attr.Mode&cfs.ModePerm]
		f.mtime = map[int64]byte{jobMtime: byJob, rivalMtime: byRival}[attr.MtimeNS]
		v[i] = f.String()
	}
	return v, nil
}

func (t *task) path() string { return "/" + t.outage.name + "/" + t.name }
