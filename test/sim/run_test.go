package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
)

const (
	// callTimeout limits one step of a workload. It outlasts most faults.
	callTimeout = time.Minute
	// sessionLimit keeps the final checks from waiting long for the garbage of a crashed client.
	sessionLimit = 45 * time.Second
	// settleTimeout limits repair and replication after the last fault.
	settleTimeout = 5 * time.Minute
)

// A workload prepares its files and starts its workers, which stop when ctx ends. It returns a
// check of the final state, which is called with a new mount of each site.
type workload func(ctx context.Context, r *run) (verify func(*mount))

var workloads = map[string]workload{
	"linearizability":  startLinearizability,
	"regions":          startRegions,
	"objects":          startObjects,
	"appends":          startAppends,
	"scramble":         startScramble,
	"races":            startRaces,
	"permissions":      startPermissions,
	"batches":          startBatches,
	"publish":          startPublish,
	"order":            startOrder,
	"ranges":           startRanges,
	"packs":            startPacks,
	"shared directory": startSharedDir,
	"data set":         startDataSet,
	"tenants":          startTenants,
	"coherence":        startCoherence,
	"mappings":         startMappings,
	"large files":      startLargeFiles,
	"nfs":              startNFS,
	"fill":             startFill,
	"trees":            startTreeJobs,
}

// pairWorkloads need two sites.
var pairWorkloads = map[string]workload{
	"checkpoints": startCheckpoints,
	"markers":     startMarkers,
	"clones":      startClones,
	"policies":    startPolicies,
}

// run is the execution of a plan.
type run struct {
	plan
	t         *testing.T
	world     *simhost.World
	rng       *rand.Rand // for the test's goroutine
	sites     []*site
	conduit   *simhost.Machine
	workers   sync.WaitGroup
	settingUp sync.WaitGroup // until all workloads have started
	checks    []func(*mount)
	history   *history // nil without the linearizability workload
	reached   coverage
	allowed   allowanceCounts
	trace     uint32

	unsharedBytes uint64 // the size of the clones that the second site may store as copies

	policyModel policyModel
	policyLoad  *policyLoad // nil without the workload "policies"
}

// simulate starts the sites of a plan, and calls body.
func simulate(t *testing.T, p plan, body func(*run)) *run {
	r := &run{plan: p, rng: rand.New(rand.NewPCG(p.Seed, 2))}
	simhost.Run(t, p.Seed, func(t *testing.T, w *simhost.World) {
		r.t, r.world = t, w
		w.Log, w.DiskLatency = r.reached.watch(w.Log), p.DiskLatency
		if p.SmallDisk {
			w.DiskBytes = 512 << 20
		}
		r.start()
		body(r)
		r.trace = w.Net.Trace()
	})
	if r.history.check(t, r); r.world.Leaked {
		r.allow(goroutinesLeaked)
	}
	return r
}

func (r *run) start() {
	for i, l := range r.Sites {
		r.sites = append(r.sites, newSite(r, string(rune('a'+i)), l))
	}
	if len(r.sites) == 2 {
		host, err := testcluster.PairWithIDMap(within(settleTimeout), r.sites[0].Cluster, r.sites[1].Cluster, r.idMap())
		r.must(err)
		r.conduit = host.Machine
		// The appends workload looks for every record, so no conflict copy may be dropped.
		settings := admin.ReplicationSettings{ConflictCopies: new(uint32(1000)), Bandwidth: &r.Bandwidth}
		if r.ShortJournal {
			settings.RetainedData = new(uint64(256 << 10))
		}
		for _, s := range r.sites {
			r.ok(s.Admin.SetReplication(within(callTimeout), settings))
		}
		if r.SeparatePolicies {
			r.must(r.sites[0].sharePolicies(within(callTimeout), false))
		}
	}
	for _, s := range r.sites {
		s.mountAll()
	}
}

// execute runs the workloads and commands under faults, and then checks the result.
func (r *run) execute() {
	if r.underFaults(); r.t.Failed() {
		return
	}
	r.world.Log.Info("CHECKS")
	r.settle()
	for _, s := range r.sites {
		s.checkSessions()
	}
	r.checkTrees()
	if s := pick(r.rng, r.sites...); r.Lasting != "" && !r.t.Failed() {
		s.checkLastingFault(r.Lasting)
		r.workers.Wait()
		r.settle()
	}
	if s := pick(r.rng, r.sites...); r.Outage > 0 && !r.t.Failed() {
		s.checkOutage(r.Outage)
		r.settle()
	}
	for _, s := range r.sites {
		s.checkConsistency()
	}
	if r.Disaster != "" && !r.t.Failed() {
		s := pick(r.rng, r.sites...)
		r.world.Log.Info("DISASTER "+r.Disaster, "at", s.name)
		r.policyLoad.during(func() { disasters[r.Disaster](s) })
		r.settle()
		r.checkTrees()
		s.checkConsistency()
		s.peer().checkConsistency()
	}
	var restarts []func()
	for _, s := range r.sites {
		m := s.newMount()
		m.checkLimits()
		restarts = append(restarts, s.loseWhatLayoutAllows())
		for _, check := range r.checks {
			check(m)
		}
		s.checkSnapshots(m)
	}
	if r.conduit != nil && !r.t.Failed() {
		for _, restart := range restarts {
			restart()
		}
		r.settle()
		r.checkSpace()
	}
}

func (r *run) underFaults() {
	ctx, stop := context.WithCancel(r.t.Context())
	defer r.workers.Wait()
	defer stop()
	for _, s := range r.sites {
		s.prepareCrashes()
		if s.has("outage") && s.Level == 0 { // At a lower level, it would end sessions.
			s.outage = s.newOutage()
		}
	}
	r.startWorkloads(ctx)
	schedule := nemesis.Schedule{
		Seed: r.Seed, MaxActive: r.Overlap, Duration: r.Duration, Gap: nemesis.Range{Max: 3 * time.Second},
		Before: r.history.burst,
		Logf:   func(format string, args ...any) { r.world.Log.Info("FAULT " + fmt.Sprintf(format, args...)) },
	}
	for _, s := range r.sites {
		s.startCommands(ctx)
		s.startUpgrade()
		for _, name := range r.Faults {
			schedule.Faults = append(schedule.Faults, s.schedulable(name, faults[name]))
		}
		for i := 0; r.Networks && i <= len(r.Faults)/4; i++ { // It is a fifth of the faults.
			schedule.Faults = append(schedule.Faults, s.schedulable("cut path", cutPath))
		}
	}
	_, err := schedule.Run(ctx)
	r.must(err)
}

func (r *run) startWorkloads(ctx context.Context) {
	r.settingUp.Add(1)
	defer r.settingUp.Done()
	for _, name := range r.PairWorkloads {
		r.checks = append(r.checks, pairWorkloads[name](ctx, r))
	}
	for _, name := range r.Workloads {
		r.checks = append(r.checks, workloads[name](ctx, r))
	}
}

// repeat calls step in a new goroutine, with pauses of about the given length, until ctx ends.
func (r *run) repeat(ctx context.Context, pause time.Duration, step func(context.Context, *rand.Rand)) {
	rng := rand.New(rand.NewPCG(r.rng.Uint64(), 0))
	r.workers.Go(func() {
		for ctx.Err() == nil && !r.t.Failed() {
			time.Sleep(time.Duration(rng.Int64N(int64(2 * pause))))
			step(within(callTimeout), rng)
		}
	})
}

// anyMount returns a random mount of any site.
func (r *run) anyMount(rng *rand.Rand) *mount { return pick(rng, r.sites...).anyMount(rng) }

// within returns a context that ends after d.
func within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	time.AfterFunc(d+1, cancel)
	return ctx
}

// await polls a condition up to 1,000 times, and ends the run if it does not hold within the limit.
func (r *run) await(what string, limit time.Duration, holds func() bool) {
	r.t.Helper()
	for start := time.Now(); !holds(); time.Sleep(limit / 1000) {
		if time.Since(start) > limit {
			r.must(fmt.Errorf("timed out after %v waiting until %s", limit, what))
		}
	}
}

func (r *run) must(err error) {
	if r.t.Helper(); err != nil {
		r.t.Fatalf("%s %v", simhost.Timestamp(), err)
	}
}

// violated reports a broken invariant.
func (r *run) violated(format string, args ...any) {
	r.t.Helper()
	r.t.Errorf("%s %s", simhost.Timestamp(), fmt.Sprintf(format, args...))
}

// note logs a step of a workload, and fails the run if no fault can explain its error.
func (r *run) note(m *mount, err error, format string, args ...any) {
	r.t.Helper()
	step := fmt.Sprintf(format, args...)
	r.world.Log.Info("STEP "+step, "at", m.name, "err", err)
	if err != nil && !m.staysStopped { // as a runner's hook does between two jobs
		m.client.ClearLosses()
	}
	switch {
	case err == nil:
	case m.interrupted() && !errors.Is(err, errWrongContent):
		r.allow(sessionLost)
	case m.mayBeSuperseded(err):
		r.allow(changeSuperseded)
		add(&m.losses.mu, &m.losses.excused, step)
	case !r.excuses(err):
		r.violated("%s: %s: unexpected error: %v", m.name, step, err)
	}
}
