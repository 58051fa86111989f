package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
)

const (
	// sessionTimeout is how long others wait for a silent mount. A new leader starts that wait again.
	sessionTimeout = 10 * time.Second
	// waitSlack is what a call may take beyond that, and electionSlack what an election adds.
	waitSlack, electionSlack = 2 * time.Second, 4 * time.Second
	// jobSpread is the time over which the jobs of an outage start.
	jobSpread = 20 * time.Millisecond
)

// outageUsers run the jobs of each mount.
var outageUsers = []uint32{0, 1001, 1002, 1003}

// temper is the worst that rivals do to a mount that is cut off.
type temper int

const (
	harmless temper = iota
	conflicting
	fencing
)

// outage cuts a group of mounts off while they run tasks, and checks what their return leaves.
type outage struct {
	*site
	rng   *rand.Rand
	name  string // of its directory in the root
	top   cfs.Ino
	level cfs.Level // of the site when the outage was prepared
	group []*mount
	// calm is set if no other fault is active, so that times and reads can be judged too.
	calm bool
	// along is the machines that are cut off together with the group, and can reach it.
	along    []*simhost.Machine
	election bool          // the leader restarts during the cut
	recut    time.Duration // the length of a second cut, during the replay
	maxWait  time.Duration // of a rival

	tempers     []temper // by mount
	expired     []bool   // by an administrator, during the cut
	tasks       []*task
	careless    []*carelessJob
	clock       atomic.Int64
	cut, healed atomic.Int64 // by the clock; healed is the first port's return
	length      time.Duration
	unchecked   atomic.Bool // another fault has failed a call
}

// newOutage prepares an outage. No fault may be active.
func (s *site) newOutage() *outage {
	o := &outage{site: s, rng: rand.New(rand.NewPCG(s.rng.Uint64(), 0)), name: fmt.Sprint("outage-", len(s.world.Machines()))}
	o.level = cmp.Or(s.Level, cfs.MaxLevel)
	if s.upgraded.Load() {
		o.level = cfs.MaxLevel
	}
	o.top = s.steady[0].mkdir(cfs.RootIno, o.name)
	o.healed.Store(never)
	for range 1 + o.rng.IntN(3) {
		o.group = append(o.group, s.mountOn(func(t testing.TB, cfg client.Config) *testcluster.Client {
			host, err := s.Enrol(within(callTimeout), cfs.RoleClient)
			s.must(err)
			cfg.RecoveryDir = recoveryDir(host.Machine)
			return host.NewClient(t, cfg)
		}, client.Config{}))
		o.group[len(o.group)-1].staysStopped = true
		o.tempers = append(o.tempers, pick(o.rng, harmless, conflicting, conflicting, fencing))
	}
	o.expired = make([]bool, len(o.group))
	if o.rng.IntN(4) == 0 {
		o.recut = pick(o.rng, time.Second, sessionTimeout+waitSlack)
	}
	return o
}

func recoveryDir(m *simhost.Machine) string { return m.Dir + "/recovery" }

// startOutage is the fault "outage". It applies once in a run.
func (t target) startOutage() func() {
	o := t.outage
	if o == nil {
		return nil
	}
	t.outage = nil
	o.along = []*simhost.Machine{t.fragile.Load().machine} // It takes part in the other workloads.
	if len(t.Addrs) >= 3 && !t.has("change voters") && t.rng.IntN(2) == 0 {
		o.along = append(o.along, t.server.Machine)
	}
	ctx, end := context.WithCancel(context.Background())
	t.workers.Go(func() { o.play(func() { <-ctx.Done() }) })
	return end
}

// checkOutage cuts a group of mounts off for some time, without any other fault.
func (s *site) checkOutage(length time.Duration) {
	if length > sessionLimit/2 {
		s.setSessionLimit(0)
		defer s.setSessionLimit(sessionLimit)
	}
	status, o := s.awaitHealthy(), s.newOutage()
	o.calm, o.maxWait = true, sessionTimeout+waitSlack
	switch leader, _ := s.leader(); o.rng.IntN(3) {
	case 0:
		o.election, o.maxWait = true, 2*sessionTimeout+electionSlack
	case 1:
		if survivesNode(status) {
			o.along, o.maxWait = machines(leader), o.maxWait+electionSlack
		}
	}
	o.play(func() { time.Sleep(length) })
}

// setSessionLimit restarts the servers with a limit. Zero is the default of 15 minutes.
func (s *site) setSessionLimit(limit time.Duration) {
	s.restartEach(func(cfg *node.Config) { cfg.Timeouts.SessionLimit = limit })
}

// play runs the outage. The cut ends when wait returns.
func (o *outage) play(wait func()) {
	ctx := within(20 * time.Minute)
	defer o.unmount()
	o.prepareTasks(ctx)
	o.prepareCarelessJobs(ctx)
	var calls sync.WaitGroup
	defer func() {
		for _, t := range o.tasks {
			t.finish(t.inJob(ctx))
		}
		if !o.unchecked.Load() {
			o.verify(ctx)
		}
	}()
	if o.unchecked.Load() {
		return
	}
	for _, t := range o.tasks {
		for mount := range o.group {
			delay := time.Duration(o.rng.Int64N(int64(jobSpread)))
			calls.Go(func() {
				time.Sleep(delay)
				t.perform(t.inJob(ctx), mount, t.steps)
			})
		}
	}
	for _, j := range o.careless {
		calls.Go(func() { j.run(ctx) })
	}
	// A later cut may find commits in flight.
	time.Sleep(pick(o.rng, 0, 0, time.Duration(o.rng.Int64N(int64(jobSpread)))))
	start, ports := time.Now(), o.cutOff()
	o.cut.Store(o.clock.Add(1))
	for _, t := range o.tasks {
		calls.Go(func() { t.compete(ctx) })
	}
	for _, j := range o.careless {
		calls.Go(func() { j.compete(ctx) })
	}
	calls.Go(o.intervene)
	wait()
	o.healed.Store(o.clock.Add(1))
	if o.reconnect(ports); o.recut > 0 {
		time.Sleep(time.Duration(o.rng.Int64N(int64(pick(o.rng, 10*time.Millisecond, 300*time.Millisecond, 2*time.Second)))))
		o.along = nil
		ports = o.cutOff()
		time.Sleep(o.recut)
		o.reconnect(ports)
	}
	o.length = time.Since(start)
	calls.Wait()
}

// cutOff returns a function for each machine that reconnects it.
func (o *outage) cutOff() (ports []func()) {
	inside := slices.Clone(o.along)
	for _, m := range o.group {
		inside = append(inside, m.machine)
	}
	outside := slices.DeleteFunc(o.world.Machines(), func(m *simhost.Machine) bool { return slices.Contains(inside, m) })
	o.world.Log.Info("FAULT cut of "+o.name, "mounts", len(o.group), "others", len(o.along))
	for _, m := range inside {
		ports = append(ports, o.world.Partition([]*simhost.Machine{m}, outside))
	}
	return ports
}

func (o *outage) reconnect(ports []func()) {
	pause := pick(o.rng, 0, 0, 500*time.Millisecond)
	for n, i := range o.rng.Perm(len(ports)) {
		if n > 0 {
			time.Sleep(pause)
		}
		o.world.Log.Info("HEAL a port of " + o.name)
		ports[i]()
	}
}

// intervene restarts the leader, and expires a session, if the outage calls for that.
func (o *outage) intervene() {
	rng := rand.New(rand.NewPCG(o.Seed, uint64(o.top)))
	time.Sleep(time.Duration(rng.Int64N(int64(sessionTimeout + waitSlack))))
	if o.election && o.healed.Load() == never {
		leader, _ := o.leader()
		leader.Kill()
		leader.Start()
	}
	for i, m := range o.group {
		if o.calm && o.tempers[i] == fencing && o.healed.Load() == never && rng.IntN(5) == 0 {
			_, err := o.Admin.ExpireSession(within(callTimeout), m.session)
			o.world.Log.Info("COMMAND session expire", "client", m.name, "err", err)
			if o.expired[i] = true; err != nil || o.healed.Load() != never {
				o.unchecked.Store(true)
			}
		}
	}
}

func (o *outage) prepareTasks(ctx context.Context) {
	var ready sync.WaitGroup
	for i := range (2 + o.rng.IntN(5)) * len(o.group) {
		job := pick(o.rng, names(taskJobs)...)
		if i < len(o.group) && o.tempers[i] == fencing {
			job = pick(o.rng, "lock", "claim", "mkdir", "lock file")
		} else if i < len(o.group) { // Later changes of names may depend on its data.
			job = pick(o.rng, "overwrite", "create", job)
		}
		t := &task{
			outage: o, rng: rand.New(rand.NewPCG(o.rng.Uint64(), 0)), name: fmt.Sprint(i, "-", strings.ReplaceAll(job, " ", "-")),
			job: taskJobs[job], mount: i % len(o.group), other: pick(o.rng, o.steady[:2]...),
			cellBytes: pick(o.rng, 16, 16, 512, 4096, 16<<10), hot: o.rng.IntN(4),
			calls: map[*taskStep]func(context.Context) error{}, files: map[int]openFile{},
		}
		if !o.Library { // A program that links the library is one user.
			uid := pick(o.rng, outageUsers...)
			t.user = cfs.Cred{UID: uid, GID: uid}
		}
		if job == "strided" {
			t.cellBytes = min(t.cellBytes, 4096)
		}
		o.tasks = append(o.tasks, t)
		ready.Go(func() { o.excuse(o.group[t.mount], t.prepare(t.inJob(ctx)), "prepare "+t.name) })
	}
	ready.Wait()
}

// excuse handles the result of a call that only another fault can fail.
func (o *outage) excuse(m *mount, err error, what string) {
	if o.note(m, err, "%s in %s", what, o.name); err != nil {
		o.unchecked.Store(true)
	}
}

// pickRival returns a rival that suits the job and the temper of its mount.
func (t *task) pickRival() (string, taskRival) {
	choices, temper := maps.Clone(bystanders), t.tempers[t.mount]
	if temper == fencing && slices.Contains(t.job.fences, "lock") {
		return "lock", (*task).takeLock
	}
	if temper != harmless && t.rng.IntN(3) > 0 || len(t.job.fences) > 0 && temper == fencing {
		choices = maps.Clone(competitors)
	} else if t.otherFile != nil && t.rng.IntN(2) == 0 {
		return "write beside", (*task).writeBeside
	}
	isMkdir := slices.ContainsFunc(t.steps, func(s *taskStep) bool { return s.what == "mkdir" })
	if t.job.creates && temper != harmless && t.rng.IntN(2) == 0 { // Few others can find x.
		choices = map[string]taskRival{"create": competitors["create"], "replace": competitors["replace"]}
	}
	maps.DeleteFunc(choices, func(name string, _ taskRival) bool {
		fences := slices.Contains(t.job.fences, name) && t.breaksClaim(name)
		if name == "retake" && (len(t.steps) > 0 || !t.job.creates) {
			return true // The model cannot place a job's step between two calls of a rival.
		}
		if name == "create" && t.contested && len(t.steps) > 0 { // One of the two claims fails.
			return false
		}
		return fences && temper != fencing || isMkdir && competitors[name] != nil && name != "create"
	})
	if len(choices) == 0 {
		choices = bystanders
	}
	name := pick(t.rng, names(choices)...)
	return name, choices[name]
}

// compete makes the rival's call, mostly during the cut.
func (t *task) compete(ctx context.Context) {
	what, call := t.pickRival()
	time.Sleep(3*jobSpread + time.Duration(t.rng.Int64N(int64(pick(t.rng, time.Second, 14*time.Second)))))
	t.rival = rivalCall{what: what, interval: interval{t.clock.Add(1), never}, effect: noEffect}
	t.since = time.Now()
	err := call(t, ctx)
	t.rival.end = t.clock.Add(1)
	t.rival.conflicts = err == nil && competitors[what] != nil
	t.rival.breaks = err == nil && slices.Contains(nameRivals, what)
	t.world.Log.Info("STEP "+t.name+": rival: "+what, "at", t.other.name, "during", t.rival.interval, "err", err)
	if kind := cfs.KindOf(err); kind != cfs.NotFound && kind != cfs.Exists && kind != cfs.Stale {
		t.excuse(t.other, err, what)
	}
	if waited := time.Since(t.since); t.calm && waited > t.maxWait+t.recut {
		t.violated("%s waited %v to %s in %s", t.other.name, waited, what, t.path())
	}
}

// breaksClaim reports whether one of the nameRivals breaks a claim. Cleanup alone does not.
func (t *task) breaksClaim(rival string) bool {
	return rival != "unlink" || t.level < cfs.LevelSafeguards
}

// breaks returns the users of a mount whose locks or claims a rival may have broken during an
// absence, and those for whom that is certain.
func (o *outage) breaks(mount int) (may, must map[uint32]bool) {
	m, cut, healed := o.group[mount], o.cut.Load(), o.healed.Load()
	// The first cut has made it absent, if it has learned of an absence or has lost its session.
	wasAway := o.recut == 0 && (o.calm || len(o.Addrs) > 1) && (m.losses.absences.Load() > 0 || m.interrupted())
	may, must = map[uint32]bool{}, map[uint32]bool{}
	for _, t := range o.tasks {
		if t.mount != mount {
			continue
		}
		r, claim := &t.rival, &taskStep{} // Without steps, the claim was made before the job.
		if len(t.steps) > 0 {
			claim = t.steps[0]
		}
		breaksClaim := len(t.job.fences) > 0 && r.breaks && t.job.creates && t.breaksClaim(r.what)
		if r.tookLock || breaksClaim && (claim.start < cut || claim.end < healed || r.end > healed) {
			may[t.user.UID] = true
		}
		if r.end < healed && (r.tookLock || breaksClaim && wasAway && claim.err == nil && claim.end < r.start) {
			must[t.user.UID] = true
		}
	}
	return may, must
}

// judgeFences checks what has become of a mount's session and of its users, and adds that to
// fences.
func (o *outage) judgeFences(mount int, fences map[party]fence) {
	m := o.group[mount]
	may, must := o.breaks(mount)
	oldLevel := o.level < cfs.LevelContainment
	mayEnd := o.expired[mount] || !o.calm && o.length > sessionLimit/2 || may[0] || oldLevel && len(may) > 0
	mustEnd, ended := o.expired[mount] || must[0], m.interrupted()
	if ended && !mayEnd {
		o.violated("%s lost its session in %s, although no lock and no claim of root was broken", m.name, o.name)
	} else if mustEnd && !ended {
		o.violated("%s kept its session in %s, although it had to be fenced", m.name, o.name)
	} else if mustEnd {
		o.world.Log.Info(fencedMount)
	}
	for _, uid := range outageUsers {
		// Root's changes go with those of any user.
		mayFence, mustFence := may[uid] || uid == 0 && len(may) > 0, mustEnd || must[uid] || uid == 0 && len(must) > 0
		switch fenced := m.losses.hasFenced(uid); {
		case fenced && !mayFence:
			o.violated("%s has fenced user %d in %s, whose locks and claims were not broken", m.name, uid, o.name)
		case mustFence && !fenced && !ended:
			o.violated("%s has not fenced user %d in %s", m.name, uid, o.name)
		case mustFence:
			fences[party{mount, uid}] = fencedWhileAway
		case fenced || ended:
			fences[party{mount, uid}] = fencedLater
		}
	}
	if len(must) > 0 && !ended {
		o.world.Log.Info(fencedUser)
	}
}

// verify waits for the replay, and judges its result.
func (o *outage) verify(ctx context.Context) {
	h := outageHistory{cut: o.cut.Load(), healed: o.healed.Load(), brief: o.calm && o.length < sessionTimeout-time.Second}
	for _, m := range o.group {
		_ = m.client.SyncAll(ctx) // It may report a loss.
		// Only a request reveals that the session has ended.
		o.excuse(m, errorOf(m.list(ctx, o.top)), "list")
	}
	time.Sleep(time.Second) // Recovery files get their paths.
	h.fences = map[party]fence{}
	for i := range o.group {
		o.judgeFences(i, h.fences)
	}
	for _, t := range o.tasks {
		var err error
		t.final, err = t.viewOn(ctx, o.steady[2])
		o.excuse(o.steady[2], err, "read "+t.name)
		own, err := t.viewOn(ctx, o.group[t.mount])
		if o.excuse(o.group[t.mount], err, "read "+t.name); own != t.final && !o.unchecked.Load() {
			o.violated("%s sees %q in %s, and others %q", o.group[t.mount].name, own, t.path(), t.final)
		}
		for i, step := range t.steps {
			step.saved = step.kind == writesCell && slices.ContainsFunc(t.steps[i:], func(later *taskStep) bool {
				return (later == step || step.cell >= 0 && later.kind == writesCell && later.cell == step.cell) && t.isSaved(later)
			})
			// A program that links the library is one job, which another task's loss may have stopped.
			step.refused = o.Library && cfs.KindOf(step.err) == cfs.IO && o.group[step.mount].client.Losses().StoppedJobs() > 0
			if kind := cfs.KindOf(step.err); step.err != nil && !o.calm && kind != cfs.NoSession && o.excuses(step.err) {
				o.unchecked.Store(true)
			}
		}
		h.tasks = append(h.tasks, &t.taskHistory)
	}
	if o.unchecked.Load() {
		return
	}
	v, err := h.check()
	if err != nil {
		o.violated("%s: %v", o.name, err)
	}
	o.world.Log.Info("checked "+o.name, "verdict", fmt.Sprintf("%+v", v))
	for i, n := range []int{v.replayed, v.conflicts, v.dependents} {
		if n > 0 {
			o.world.Log.Info([]string{replayedChange, lostToConflict, lostDependent}[i])
		}
	}
	if o.calm {
		o.checkReports()
	}
	for _, t := range o.tasks {
		t.checkStop(ctx)
	}
	for _, j := range o.careless {
		j.verify(ctx)
	}
}

// isSaved reports whether a recovery file has the data of a write. It must be under one of the
// file's paths, unless another fault may have hidden those.
func (t *task) isSaved(step *taskStep) bool {
	m := t.group[step.mount].machine
	return slices.ContainsFunc(findFiles(m, recoveryDir(m), ".ranges"), func(file string) bool {
		file = strings.TrimSuffix(file, ".ranges")
		data, _ := hostfs.ReadFile(file) // A missing file has no cells.
		cells := t.decode(data)
		named := strings.HasSuffix(filepath.Dir(file), t.path()) && strings.Contains(taskNames, path.Base(file))
		// A mount that has opened the file by number cannot find its name once the rival has removed it,
		// or during a second cut.
		mayLackName := t.rival.breaks || t.recut > sessionTimeout
		named = named || mayLackName && path.Base(file) == fmt.Sprint("inode-", uint64(t.ino))
		// A second cut can outlast the search for the name of the task's directory, or of one above it.
		dir := path.Base(filepath.Dir(file))
		named = named || t.recut > sessionTimeout && strings.Contains(file, "/inode-") && (dir == t.name || dir == fmt.Sprint("inode-", uint64(t.dir)))
		if step.cell >= 0 {
			cells = cells[min(step.cell, len(cells)):min(step.cell+1, len(cells))]
		}
		return (named || !t.calm) && strings.Contains(cells, string(step.letter))
	})
}

// checkReports checks that the status and the events name each mount that has saved data.
func (o *outage) checkReports() {
	for i, m := range o.group {
		if !slices.ContainsFunc(o.tasks, func(t *task) bool {
			return slices.ContainsFunc(t.steps, func(s *taskStep) bool { return s.saved && s.mount == i })
		}) {
			continue
		}
		names := func(text string) bool {
			return strings.Contains(text, m.name) && (strings.Contains(text, "/"+o.name+"/") || strings.Contains(text, "inode-"))
		}
		o.await("the status and the events name the losses of "+m.name, 20*time.Second, func() bool {
			status, err := o.Admin.Status(within(callTimeout))
			events, eventsErr := o.Admin.ListEvents(within(callTimeout), admin.EventFilter{})
			o.must(errors.Join(err, eventsErr))
			return names(fmt.Sprint(status.Health.Reasons)) && names(fmt.Sprint(events))
		})
	}
}

// unmount spares the rest of the run the group's heartbeats.
func (o *outage) unmount() {
	for _, m := range o.group {
		if m.kernel != nil {
			m.kernel.Unmount()
		}
		_ = m.client.Close(within(callTimeout)) // It may report a loss.
	}
}

// An open that waits during the cut is answered before a heartbeat reveals the absence.
func TestWriteAfterReturnIsNoConflict(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s := r.sites[0]
		for i := range 5 { // The order of the two depends on when they are retried.
			name, m := fmt.Sprint(i), s.newMount()
			s.put(name, []byte("old"))
			heal := r.world.Isolate(m.machine)
			time.Sleep(noticeTime)
			s.put(name, []byte("new"))
			time.AfterFunc(time.Duration(i)*300*time.Millisecond, heal)
			r.must(m.writeFile(within(callTimeout), cfs.RootIno, name, 0, []byte("newest")))
			s.steady[1].wantContent(name, []byte("newest"))
		}
	})
}

// The call that creates the marker waits during the cut: in the client if the kernel needs no
// request for its path, and otherwise in a lookup.
func TestWaitingMarkerFollowsLostData(t *testing.T) {
	for _, library := range []bool{false, true} {
		p := threeServers()
		p.Library = library
		simulate(t, p, func(r *run) {
			s := r.sites[0]
			markers := s.steady[0].mkdir(cfs.RootIno, "markers")
			for i := range 4 {
				ctx, name, m := within(callTimeout), fmt.Sprint(i), s.newMount()
				dir := m.mkdir(cfs.RootIno, name)
				r.must(m.writeFile(ctx, dir, "result", 0, []byte("old")))
				r.must(errorOf(m.GetAttr(ctx, markers)))
				heal := r.world.Isolate(m.machine)
				r.must(m.writeAndClose(ctx, dir, "result", []byte("lost")))
				r.workers.Go(func() {
					time.Sleep(time.Duration(i) * 300 * time.Millisecond)
					r.must(s.steady[1].writeFile(ctx, dir, "result", 0, []byte("newer")))
					if i%2 == 0 {
						r.must(errorOf(s.Admin.ExpireSession(ctx, m.session)))
					}
					heal()
				})
				err := errorOf(m.Mkdir(ctx, root, markers, name, 0o755))
				r.workers.Wait()
				if _, found := s.steady[2].Lookup(ctx, root, markers, name); err == nil || found == nil {
					r.violated("marker %s has overtaken lost data: mkdir returned %v, and a lookup %v", name, err, found)
				}
			}
		})
	}
}

// The kernel keeps the pages that a program has written, and the lost write changes no version.
func TestLostWriteLeavesNoPages(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx, old := r.sites[0], within(callTimeout), content(1, 0, 16<<10)
		m := s.fragile.Load()
		r.must(m.writeFile(ctx, cfs.RootIno, "file", 0, old))
		m.wantContent("file", old)
		heal := r.world.Isolate(m.machine)
		r.must(m.writeAndClose(ctx, cfs.RootIno, "file", content(2, 0, len(old))))
		r.must(errorOf(s.Admin.ExpireSession(ctx, m.session)))
		heal()
		r.await("the mount has a new session", callTimeout, m.interrupted)
		time.Sleep(time.Second)
		m.wantContent("file", old)
	})
}

func TestSupersededChmodDropsNoNames(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx := r.sites[0], within(callTimeout)
		m, other := s.fragile.Load(), s.steady[0]
		dir := m.mkdir(cfs.RootIno, "dir")
		r.must(m.writeFile(ctx, dir, "file", 0, []byte("data")))
		file, err := m.Lookup(ctx, root, dir, "file")
		r.must(err)
		time.Sleep(10 * time.Millisecond) // The kernel releases the file after the close.
		heal := r.world.Isolate(m.machine)
		r.must(m.SetAttr(ctx, root, file.Ino, cfs.SetMode, cfs.Attr{Mode: jobMode}))
		r.must(m.writeAndClose(ctx, dir, "later", []byte("result")))
		r.must(errorOf(other.resolve(ctx, "dir/file")))
		r.must(other.SetAttr(ctx, root, file.Ino, cfs.SetMode, cfs.Attr{Mode: rivalMode}))
		heal()
		_ = m.client.SyncAll(ctx) // It may report the lost mode.
		file, err = other.GetAttr(ctx, file.Ino)
		data, readErr := other.readFile(ctx, dir, "later")
		if r.must(errors.Join(err, readErr)); file.Mode&cfs.ModePerm != rivalMode || string(data) != "result" {
			r.violated("the mode is %o, and the later file has %q", file.Mode, data)
		}
	})
}

func TestOutagesLoseOnlyConflicts(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		for _, seconds := range []time.Duration{6, 15, 15, 15, 15, 15} {
			r.sites[0].checkOutage(seconds * time.Second)
		}
		r.wantReached(replayedChange, lostToConflict, stoppedJob)
		r.sites[0].checkSessions()
		r.sites[0].checkConsistency()
	})
}
