package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/linear"
)

const (
	// maxOrderSteps limits the steps of one thread.
	maxOrderSteps = 12
	// maxJobTime is the latest end of a job. It spans several batches of closed files.
	maxJobTime = 300 * time.Millisecond
	// orderVictims is the number of mounts that the order workload kills.
	orderVictims = 3
)

// orderJob is a short program that publishes files in its own tree. Its mount is killed at a random
// moment, and what is left, or what a snapshot holds, is checked against its orderHistory.
type orderJob struct {
	*site
	name    string // of its directory in the root
	top     cfs.Ino
	shared  cfs.Ino // a directory that another mount changes too
	m       *mount
	rng     *rand.Rand
	threads []*orderThread
	history orderHistory

	mayWriteLarge atomic.Bool
	ended         chan struct{} // closed after the kill
	running       sync.WaitGroup
	lostContact   bool
	snapshotTried bool
	snapshotErr   error
}

// newOrderJob prepares a job for a mount. No fault may be active.
func (s *site) newOrderJob(m *mount) *orderJob {
	j := &orderJob{site: s, name: "order-" + path.Base(m.name), m: m, ended: make(chan struct{})}
	j.rng = rand.New(rand.NewPCG(s.rng.Uint64(), 0))
	j.mayWriteLarge.Store(!s.has("fill") && s.Bandwidth == 0 && j.rng.IntN(3) == 0)
	other := s.steady[1]
	j.top = other.mkdir(cfs.RootIno, j.name)
	j.shared = other.mkdir(j.top, "shared")
	idle := other.mkdir(j.top, "idle")
	for id := range 1 + j.rng.IntN(2) {
		t := &orderThread{job: j, m: m, rng: rand.New(rand.NewPCG(j.rng.Uint64(), 0)), id: id}
		t.dirs = pick(j.rng, nil, nil, []cfs.Ino{idle}, []cfs.Ino{j.shared}, []cfs.Ino{idle, j.shared})
		for _, f := range []**trackedFile{&t.published, &t.checkpoint, &t.existing} {
			*f = j.prepareFile(other, entry{pick(j.rng, idle, j.shared), t.newName("old")})
		}
		j.threads = append(j.threads, t)
	}
	return j
}

func (j *orderJob) prepareFile(m *mount, e entry) *trackedFile {
	ctx, data := within(callTimeout), content(j.rng.Uint64(), 0, 1+j.rng.IntN(40<<10))
	j.must(m.writeFile(ctx, e.dir, e.name, 0, data))
	attr, err := m.Lookup(ctx, root, e.dir, e.name)
	j.must(err)
	f := j.history.track(e, attr.Ino)
	f.beginWrite(0, data)
	j.history.flushed(f)
	return f
}

// play starts the job, and returns after a random time. If kill is set, it then kills the mount.
// A snapshot is taken at another random time: always without a kill, and otherwise sometimes.
func (j *orderJob) play(kill bool) {
	ctx, before := within(settleTimeout), j.m.contact()
	anyTime := func() time.Duration { return time.Duration(j.rng.Int64N(int64(maxJobTime))) }
	steps := half(j.rng, orderSteps)
	for _, t := range j.threads {
		j.running.Go(func() { t.run(ctx, steps) })
	}
	if j.rng.IntN(2) == 0 {
		j.running.Go(func() { j.compete(ctx) })
	}
	if j.snapshotTried = !kill || j.rng.IntN(3) == 0; j.snapshotTried {
		delay := anyTime()
		j.running.Go(func() {
			time.Sleep(delay)
			_, j.snapshotErr = j.Admin.CreateSnapshot(within(callTimeout), "/"+j.name, j.name)
		})
	}
	if kill && j.rng.IntN(3) == 0 { // Data then takes much longer than names.
		defer j.world.Net.Narrow(j.m.machine.IP, 50e6/8)()
	}
	time.Sleep(anyTime())
	if j.lostContact = j.m.contact() != before; kill {
		j.world.Log.Info("FAULT kill of " + j.m.name)
		j.m.crash(pick(j.rng, j.m.machine.Kill, j.m.machine.CutPower))
	}
	close(j.ended)
}

// compete changes the shared directory from another mount until the job ends.
func (j *orderJob) compete(ctx context.Context) {
	m := j.steady[1]
	for i := 0; ; i++ {
		select {
		case <-j.ended:
			return
		case <-time.After(15 * time.Millisecond):
		}
		err := m.Symlink(ctx, root, j.shared, fmt.Sprint("rival-", i), "target")
		if j.note(m, err, "compete with %s", j.name); err != nil {
			return
		}
	}
}

// verify checks the job's snapshot and, after a kill, its tree. It then empties the tree.
func (j *orderJob) verify() (violation error) {
	j.running.Wait()
	m := j.steady[2]
	if j.snapshotTried && j.snapshotErr == nil {
		violation = j.check(m, path.Join(j.name, ".snapshots", j.name), orderRules{}, orderedSnapshot)
	}
	if j.m.crashed.Load() {
		rules := orderRules{commitOnClose: j.CommitOnClose && !j.Library}
		violation = errors.Join(violation, j.check(m, j.name, rules, orderedAfterKill))
	}
	if j.snapshotTried {
		j.deleteSnapshot("/"+j.name, j.name)
	}
	j.note(m, m.removeAll(within(settleTimeout), j.top), "empty %s", j.name)
	return violation
}

// check reads a tree and judges it. It logs the rare path if the job's own files had to be whole.
func (j *orderJob) check(m *mount, dir string, rules orderRules, rarePath string) error {
	if j.lostContact {
		j.allow(sessionLost)
		return nil
	}
	state, err := m.readCommitted(within(settleTimeout), dir)
	if j.note(m, err, "read %s", dir); err != nil {
		return nil
	}
	required, err := j.history.check(state, rules)
	if err != nil && j.canFill() {
		rules.unlinksOvertake = true
		if required, err = j.history.check(state, rules); err == nil {
			j.allow(unlinkOvertook)
		}
	}
	if err != nil {
		return fmt.Errorf("names overtook the closed data of %s in /%s: %w", j.m.name, dir, err)
	}
	if required > 3*len(j.threads) {
		j.world.Log.Info(rarePath)
	}
	return nil
}

// mustVerify fails the run if verify finds a violation.
func (j *orderJob) mustVerify() {
	if err := j.verify(); err != nil {
		j.violated("%v", err)
	}
}

// deleteSnapshot also runs after a failed creation, whose outcome may be unknown.
func (s *site) deleteSnapshot(dir, name string) {
	for ctx := within(settleTimeout); ctx.Err() == nil; time.Sleep(time.Second) {
		_, err := s.Admin.DeleteSnapshot(ctx, dir, name)
		if err == nil || !linear.Indefinite(err) && cfs.KindOf(err) != cfs.NoSpace {
			return
		}
	}
}

// readCommitted reads a tree until its names have stayed the same for one pass, because the last
// requests of a killed mount can still be applied.
func (m *mount) readCommitted(ctx context.Context, dir string) (committedState, error) {
	top, err := m.resolve(ctx, dir)
	if err != nil {
		return committedState{}, err
	}
	for {
		state, after := committedState{map[string]cfs.Ino{}, map[cfs.Ino][]byte{}}, map[string]cfs.Ino{}
		readErr := m.walk(ctx, top.Ino, func(e entry, a cfs.Attr) (err error) {
			if state.names[e.name] = a.Ino.Live(); a.IsRegular() {
				state.data[a.Ino.Live()], err = m.readFile(ctx, e.dir, e.name)
			}
			return err
		})
		err := errors.Join(readErr, m.walk(ctx, top.Ino, func(e entry, a cfs.Attr) error {
			after[e.name] = a.Ino.Live()
			return nil
		}))
		renamed := cfs.KindOf(err) == cfs.NotFound || err == nil && !maps.Equal(state.names, after)
		if !renamed || ctx.Err() != nil {
			return state, errors.Join(err, ctx.Err())
		}
		time.Sleep(time.Second)
	}
}

// walk visits all entries below dir, each directory after its content.
func (m *mount) walk(ctx context.Context, dir cfs.Ino, visit func(entry, cfs.Attr) error) error {
	names, err := m.list(ctx, dir)
	for _, name := range names {
		a, err := m.Lookup(ctx, root, dir, name)
		if err == nil && a.IsDir() {
			err = m.walk(ctx, a.Ino, visit)
		}
		if err == nil {
			err = visit(entry{dir, name}, a)
		}
		if err != nil {
			return err
		}
	}
	return err
}

func (m *mount) removeAll(ctx context.Context, dir cfs.Ino) error {
	return m.walk(ctx, dir, func(e entry, a cfs.Attr) error {
		if a.IsDir() {
			return m.Rmdir(ctx, root, e.dir, e.name)
		}
		return m.Unlink(ctx, root, e.dir, e.name)
	})
}

// startOrder runs jobs on mounts that it kills, and one on a steady mount during a snapshot.
func startOrder(_ context.Context, r *run) func(*mount) {
	s := r.sites[0]
	jobs := []*orderJob{s.newOrderJob(s.steady[0])}
	for range orderVictims {
		jobs = append(jobs, s.newOrderJob(s.newMount()))
	}
	for i, j := range jobs {
		delay := time.Duration(r.rng.Int64N(int64(r.Duration)))
		r.workers.Go(func() {
			time.Sleep(delay)
			j.play(i > 0)
			j.mustVerify()
		})
	}
	return func(*mount) {}
}

// prepareCrashes gives a job to each mount that the fault "client crash" can kill.
func (s *site) prepareCrashes() {
	for i := range s.spare {
		m := s.fragile.Load()
		if i > 0 {
			m = s.spare[i-1]
		}
		m.lastJob = s.newOrderJob(m)
	}
}

// killJobs runs one job after another, each on a new mount, and returns the violations.
func (s *site) killJobs(count int, prepare func(*mount)) (violations []error) {
	for range count {
		m := s.newMount()
		prepare(m)
		j := s.newOrderJob(m)
		j.play(true)
		if err := j.verify(); err != nil {
			violations = append(violations, err)
		}
	}
	return violations
}

func TestNamesNeverOvertakeClosedData(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		r.must(errors.Join(r.sites[0].killJobs(10, func(*mount) {})...))
		r.wantReached(orderedAfterKill, orderedSnapshot)
	})
}

func TestOrderHoldsWithEachOption(t *testing.T) {
	for name, change := range map[string]func(*plan){
		"sync-names":      func(p *plan) { p.WriteBehind = false },
		"library":         func(p *plan) { p.Library = true },
		"commit-on-close": func(p *plan) { p.CommitOnClose = true },
	} {
		t.Run(name, func(t *testing.T) {
			p := threeServers()
			change(&p)
			simulate(t, p, func(r *run) {
				r.must(errors.Join(r.sites[0].killJobs(4, func(*mount) {})...))
				r.wantReached(orderedAfterKill)
			})
		})
	}
}

func TestOrderHoldsDuringFaults(t *testing.T) {
	p := threeServers()
	p.Workloads, p.Commands, p.Duration = []string{"order"}, []string{"snapshot"}, 10*time.Second
	p.Faults = []string{"client crash", "kill", "stalled device", "lost replies"}
	simulate(t, p, func(r *run) {
		r.execute()
		r.wantReached(orderedAfterKill)
	})
}

// lateFS is a faulty front end, whose descriptors pass their writes on some time after the close.
type lateFS struct{ fileSystem }

type lateFile struct {
	openFile
	writes []func(context.Context)
}

func (l lateFS) OpenAt(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, flags int) (openFile, error) {
	f, err := l.fileSystem.OpenAt(ctx, cred, dir, name, flags)
	return &lateFile{openFile: f}, err
}

func (f *lateFile) WriteAt(_ context.Context, p []byte, off uint64) (int, error) {
	f.writes = append(f.writes, func(ctx context.Context) { _, _ = f.openFile.WriteAt(ctx, p, off) })
	return len(p), nil
}

func (f *lateFile) CloseDuplicate(context.Context) error { return nil }

func (f *lateFile) Close(ctx context.Context) error {
	time.AfterFunc(maxJobTime/3, func() {
		for _, write := range f.writes {
			write(ctx)
		}
		_ = f.openFile.Close(ctx) // It fails after the kill, as do the writes.
	})
	return nil
}

func TestOrderCheckFindsPlantedViolation(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		violations := r.sites[0].killJobs(3, func(m *mount) { m.fileSystem = lateFS{m.fileSystem} })
		if t.Log(errors.Join(violations...)); len(violations) == 0 {
			r.violated("the check accepts a mount that delays data past its close")
		}
	})
}
