package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simkernel"
)

// inJob returns a context whose calls are made from the task's own control group.
func (t *task) inJob(ctx context.Context) context.Context { return simkernel.InGroup(ctx, "/"+t.name) }

// checkStop checks that a task's job is stopped if it has lost data, and only if it has lost
// something. A program that links the library is a single job, which the client's own tests cover.
func (t *task) checkStop(ctx context.Context) {
	if t.Library || !t.calm {
		return
	}
	m := t.group[t.mount]
	hasLostData := slices.ContainsFunc(t.steps, func(s *taskStep) bool { return s.saved && s.err == nil && s.mount == t.mount })
	err := m.Symlink(t.inJob(ctx), t.user, t.dir, "marker", "x")
	// The end of a session also loses the changes that had taken effect without a reply.
	mayBeStopped := t.mayHaveLost || m.interrupted() || m.losses.hasFenced(t.user.UID)
	if stopped := cfs.KindOf(err) == cfs.IO; stopped && !mayBeStopped || !stopped && (hasLostData || err != nil) {
		t.violated("%s: the marker of %s returns %v after %s", m.name, t.path(), err, &t.taskHistory)
	}
}

const (
	carelessRounds = 8
	// carelessCell is half of a result. A rival overwrites the first half.
	carelessCell = 512
)

// carelessUser runs no task, so that its losses take no task's changes with them.
var carelessUser = cfs.Cred{UID: 1004, GID: 1004}

// carelessJob works through an outage, and ignores most errors. In each round it writes a result,
// removes that round's input, and makes another change at random.
type carelessJob struct {
	*outage
	rng   *rand.Rand
	mount int
	name  string
	dir   cfs.Ino
	flag  cfs.Ino // a file whose attributes it changes
	// contested is the round whose result a rival overwrites, or -1.
	contested int

	accepted [carelessRounds]bool // the write of the result has succeeded
}

func (o *outage) prepareCarelessJobs(ctx context.Context) {
	for i, m := range o.group {
		if o.Library { // Its program is one user, whose losses would take those of the tasks with them.
			return
		}
		j := &carelessJob{outage: o, rng: rand.New(rand.NewPCG(o.rng.Uint64(), 0)), mount: i, name: fmt.Sprint("careless-", i), contested: -1}
		if o.tempers[i] != harmless {
			j.contested = j.rng.IntN(carelessRounds / 2)
		}
		o.excuse(m, j.prepare(j.inJob(ctx)), "prepare "+j.name)
		o.careless = append(o.careless, j)
	}
}

func (j *carelessJob) inJob(ctx context.Context) context.Context {
	return simkernel.InGroup(ctx, "/"+j.name)
}

func (j *carelessJob) prepare(ctx context.Context) (err error) {
	m := j.group[j.mount]
	if j.dir, err = m.Mkdir(ctx, root, j.top, j.name, 0o777); err != nil {
		return err
	}
	for round := range carelessRounds {
		for _, name := range []string{"in-", "out-"} {
			if err := m.writeFileAs(ctx, carelessUser, j.dir, fmt.Sprint(name, round), 0, nil); err != nil {
				return err
			}
		}
	}
	if err := m.writeFileAs(ctx, carelessUser, j.dir, "flag", 0, nil); err != nil {
		return err
	}
	flag, err := m.Lookup(ctx, root, j.dir, "flag")
	j.flag = flag.Ino
	return err
}

func (j *carelessJob) result(round int) []byte {
	return content(uint64(round), uint64(j.dir), 2*carelessCell)
}

func (j *carelessJob) run(ctx context.Context) {
	ctx, m := j.inJob(ctx), j.group[j.mount]
	for round := range carelessRounds {
		if round == carelessRounds-2 { // The last rounds follow the replay.
			for j.healed.Load() == never {
				time.Sleep(100 * time.Millisecond)
			}
		}
		time.Sleep(time.Duration(j.rng.Int64N(int64(pick(j.rng, jobSpread, jobSpread, time.Second)))))
		in, done := fmt.Sprint("in-", round), fmt.Sprint("done-", round)
		calls := []func() error{
			func() error { return j.writeResult(ctx, round) },
			func() error { return m.Unlink(ctx, carelessUser, j.dir, in) },
			pick(j.rng,
				func() error { return m.writeFileAs(ctx, carelessUser, j.dir, done, 0, nil) },
				func() error { return m.Rename(ctx, carelessUser, j.dir, fmt.Sprint("out-", round), j.dir, done, 0) },
				func() error {
					return m.SetAttr(ctx, carelessUser, j.flag, cfs.SetMode, cfs.Attr{Mode: 0o600 | uint32(round)})
				},
				func() error { return m.SetXattr(ctx, carelessUser, j.flag, "user.round", []byte(done), 0) },
			),
		}
		for i, call := range calls {
			wasStopped := j.isStopped()
			err := call()
			j.world.Log.Info(fmt.Sprintf("STEP %s: call %d of round %d", j.name, i, round), "at", m.name, "err", err)
			if wasStopped && err == nil {
				j.violated("%s: call %d of round %d of %s has succeeded after a loss", m.name, i, round, j.name)
			}
			if err != nil && j.rng.IntN(4) == 0 {
				break
			}
		}
	}
}

func (j *carelessJob) isStopped() bool {
	for _, stop := range j.group[j.mount].client.Losses().Stops(cfs.AnyUser) {
		if stop.User == cfs.UserOf(carelessUser.UID) {
			return true
		}
	}
	return false
}

// writeResult does not sync, and ignores the result of the close.
func (j *carelessJob) writeResult(ctx context.Context, round int) error {
	f, err := j.group[j.mount].OpenAt(ctx, carelessUser, j.dir, fmt.Sprint("out-", round), os.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(ctx, j.result(round), 0)
	j.accepted[round] = err == nil
	_ = f.Close(ctx)
	return err
}

// compete overwrites the first half of one result on another mount, if that still has its name.
func (j *carelessJob) compete(ctx context.Context) {
	if j.contested < 0 {
		return
	}
	time.Sleep(time.Second)
	other := j.steady[0]
	err := other.withFile(ctx, j.dir, fmt.Sprint("out-", j.contested), os.O_WRONLY, func(f openFile) error {
		if _, err := f.WriteAt(ctx, make([]byte, carelessCell), 0); err != nil {
			return err
		}
		return f.Sync(ctx)
	})
	if kind := cfs.KindOf(err); kind != cfs.NotFound && kind != cfs.Stale {
		j.excuse(other, err, "overwrite a result of "+j.name)
	}
}

// verify checks that no input is gone, and no marker exists, from the first lost result on.
func (j *carelessJob) verify(ctx context.Context) {
	reader := j.steady[2]
	names, err := reader.list(ctx, j.dir)
	j.excuse(reader, err, "list "+j.name)
	lostRound := -1
	for round := 0; round < carelessRounds && err == nil; round++ {
		result, done := fmt.Sprint("out-", round), fmt.Sprint("done-", round)
		if !slices.Contains(names, result) {
			result = done
		}
		var data []byte
		data, err = reader.readFile(ctx, j.dir, result)
		j.excuse(reader, err, "read "+j.name)
		isWhole := bytes.HasSuffix(data, j.result(round)[carelessCell:])
		if err == nil && lostRound < 0 && j.accepted[round] && !isWhole {
			lostRound = round
		}
		// Full disks let a removal overtake data.
		isRemoved := !slices.Contains(names, fmt.Sprint("in-", round)) && j.calm
		if lostRound >= 0 && (isRemoved || slices.Contains(names, done)) {
			j.violated("%s has lost result %d, but has finished round %d: %q", j.name, lostRound, round, names)
		}
	}
	if lostRound < 0 {
		return
	}
	j.world.Log.Info(stoppedJob)
	if !j.isStopped() {
		j.violated("%s has lost result %d, but is not stopped", j.name, lostRound)
	}
}

// The other job's mkdir waits in a lookup, whose reply is so late that the loss precedes its own
// request.
func TestWaitingChangeOfAnotherJobFailsWithLostData(t *testing.T) {
	p := threeServers()
	p.RequestDelay, p.ReplyDelay = 100*time.Millisecond, 100*time.Millisecond
	simulate(t, p, func(r *run) {
		s := r.sites[0]
		markers := s.steady[0].mkdir(cfs.RootIno, "markers")
		for i := range 12 {
			ctx, name, m := within(callTimeout), fmt.Sprint(i), s.newMount()
			dir := m.mkdir(cfs.RootIno, name)
			r.must(m.writeFile(ctx, dir, "result", 0, []byte("old")))
			r.must(errorOf(m.GetAttr(ctx, markers)))
			f, err := m.OpenAt(ctx, root, dir, "result", os.O_WRONLY)
			r.must(err)
			r.must(errorOf(f.WriteAt(ctx, []byte("lost"), 0)))
			heal := r.world.Isolate(m.machine)
			r.must(f.Close(ctx))
			r.workers.Go(func() {
				r.must(s.steady[1].writeFile(ctx, dir, "result", 0, []byte("newer")))
				heal()
			})
			other := simkernel.InGroup(ctx, "/other")
			err = errorOf(m.Mkdir(other, root, markers, name, 0o755))
			r.workers.Wait()
			if cfs.KindOf(err) != cfs.IO {
				r.violated("marker %s has overtaken its user's lost data: %v", name, err)
			}
			r.must(errorOf(m.Mkdir(other, root, markers, name, 0o755))) // Its job has lost nothing.
		}
	})
}
