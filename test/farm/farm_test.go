package farm

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

var (
	runFarm    = flag.Bool("farm", false, "run TestFarm")
	fullTenths = flag.Int("farm.tenths", 10, "size of the larger farm, in tenths")
	profileDir = flag.String("farm.profiles", "", "directory for each scenario's CPU profile")
)

const (
	// maxGrowth is how many times its cost in a tenth of the farm an operation may take in the whole.
	maxGrowth = 2
	// smallRuns is how often the tenth is measured.
	smallRuns = 5
	// heapLimit keeps the process within 16 GiB.
	heapLimit = 11 << 30
	// A job imports libraryFiles, and each of its clients saves checkpointFiles.
	libraryFiles    = 20
	checkpointFiles = 4
	checkpointBytes = 80 << 10 // the least that is erasure-coded
)

// scenario is an event whose cost to the leader is divided among its operations.
type scenario struct {
	name, operation string
	prepare         func(*job) // is not measured; may be nil
	run             func(*job)
	// operations is called after run, and checks the outcome. It returns the divisors of the CPU time
	// and of the traffic.
	operations func(*job) (cpu, bytes int)
}

// job is the state that the scenarios share.
type job struct {
	*farm
	library, shared, checkpoints cfs.Ino
	shards                       cfs.Ino
	before                       *admin.Status
}

func (j *job) members() int { return j.clients + j.servers }

func perMember(j *job) (int, int) { return j.members(), j.members() }

func perCheckpointFile(j *job) (int, int) {
	return j.clients * checkpointFiles, j.clients * checkpointFiles
}

var scenarios = []scenario{
	{"at rest", "a client or server for 20 s", nil, func(*job) { time.Sleep(20 * time.Second) }, perMember},
	{"job start", "an open", nil, (*job).start, func(j *job) (int, int) { return j.clients * (libraryFiles + 1), j.clients * (libraryFiles + 1) }},
	{"checkpoint", "a file", nil, (*job).checkpoint, perCheckpointFile},
	{"deletes", "a file", nil, (*job).deleteCheckpoint, perCheckpointFile},
	{"large removal", "a file", (*job).writeShards, (*job).removeShards, (*job).checkRemoval},
	{"job end", "a client", (*job).listTree, (*job).end, (*job).checkEnd},
	{"lost drive", "a client or server", (*job).breakDrive, (*job).rebuildDrive, (*job).checkRebuild},
	{"new leader", "a client or server", nil, (*job).loseLeader, (*job).checkElection},
	{"lost rack", "a client or server; traffic also for each changed group", nil, (*job).loseRack, (*job).checkRack},
}

// TestFarm runs the scenarios in a farm and in a tenth of it.
func TestFarm(t *testing.T) {
	if !*runFarm {
		t.Skip(`takes 16 GiB and several minutes; run "make farm"`)
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(heapLimit))
	p := newProfiler(t)
	tenth := meanRun(t, p, size{servers: 10, drives: 12, racks: 10, clients: 100})
	full := runScenarios(t, p, size{servers: 10 * *fullTenths, drives: 12, racks: 10, clients: 100 * *fullTenths})
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "scenario\tCPU, tenth\tfull\ttraffic, tenth\tfull\tfor each\tCPU, tenth\tfull\ttraffic, tenth\tfull")
	for i, s := range scenarios {
		a, b := tenth[i], full[i]
		fmt.Fprintf(w, "%s\t%v\t%v\t%.1f MB\t%.1f MB\t%s\t%.0f µs\t%.0f µs\t%.0f B\t%.0f B\n", s.name, a.cpu, b.cpu, a.bytes/1e6, b.bytes/1e6,
			s.operation, a.cpuEach*1e6, b.cpuEach*1e6, a.bytesEach, b.bytesEach)
		if b.cpuEach > maxGrowth*a.cpuEach || b.bytesEach > maxGrowth*a.bytesEach || b.cpu == 0 || b.bytes == 0 {
			t.Errorf("%s: the cost of an operation grows by %.1f in CPU time and %.1f in traffic", s.name, b.cpuEach/a.cpuEach, b.bytesEach/a.bytesEach)
		}
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	fmt.Print("The leader's work:\n", table.String())
}

type result struct {
	cost
	cpuEach, bytesEach float64 // in seconds and bytes
}

// meanRun runs the scenarios smallRuns times, and returns the mean result of each. The profile of
// a short scenario in a small farm has about ten samples, so one run is often off by a third.
func meanRun(t *testing.T, p *profiler, s size) []result {
	means := make([]result, len(scenarios))
	for range smallRuns {
		for i, r := range runScenarios(t, p, s) {
			mean := &means[i]
			mean.cpu += r.cpu / smallRuns
			mean.bytes += r.bytes / smallRuns
			mean.cpuEach += r.cpuEach / smallRuns
			mean.bytesEach += r.bytesEach / smallRuns
		}
	}
	return means
}

func runScenarios(t *testing.T, p *profiler, s size) (results []result) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		j := &job{farm: newFarm(t, w, s)}
		j.fill(0.8)
		j.prepare()
		for _, sc := range scenarios {
			j.before = j.await(idle)
			if sc.prepare != nil {
				sc.prepare(j)
			}
			r := result{cost: j.measure(p, sc.name, func() { sc.run(j) })}
			j.checkSteps(sc.name)
			cpu, bytes := sc.operations(j)
			r.cpuEach, r.bytesEach = r.cpu.Seconds()/float64(cpu), r.bytes/float64(bytes)
			var memory runtime.MemStats
			runtime.ReadMemStats(&memory)
			t.Logf("%d servers, %d groups, %s: %v simulated, %v of CPU, %.1f MB; the process has %d MiB",
				s.servers, len(j.before.Groups), sc.name, r.elapsed.Round(time.Millisecond), r.cpu, r.bytes/1e6, memory.Sys>>20)
			results = append(results, r)
		}
	})
	if t.Failed() {
		t.FailNow()
	}
	return results
}

// prepare creates the job's files and a volume with a quota, and connects the clients.
func (j *job) prepare() {
	ctx, c := j.t.Context(), j.NewClient(j.t, clientConfig).Client
	j.library, j.checkpoints = j.mkdir(c, "lib"), j.mkdir(c, "checkpoints")
	for i := range libraryFiles {
		j.must(put(ctx, c, j.library, fmt.Sprint(i), 2000))
	}
	j.must(put(ctx, c, cfs.RootIno, "shared", 1))
	shared, err := c.Lookup(ctx, cfs.RootIno, "shared")
	j.must(errors.Join(err, c.Close(ctx)))
	j.shared = shared.Ino
	_, err = j.Admin.CreateVolume(ctx, "/checkpoints", cfs.Quota{Bytes: 1 << 50}, admin.Options{Wait: true})
	j.must(err)
	j.connect()
	time.Sleep(20 * time.Second) // Servers scan their drives after a start.
}

// start has each client run df, import the library, and write to the shared file.
func (j *job) start() {
	files := make([]*client.File, j.clients)
	j.each(func(ctx context.Context, i int, c *client.Client) (err error) {
		_, err = c.Statfs(ctx)
		for n := 0; n < libraryFiles && err == nil; n++ {
			err = load(ctx, c, j.library, fmt.Sprint(n))
		}
		if err == nil {
			files[i], err = c.Open(ctx, j.shared, os.O_WRONLY)
		}
		return err
	})
	j.each(func(ctx context.Context, i int, _ *client.Client) error {
		_, err := files[i].Write(ctx, make([]byte, 100), uint64(i)<<20)
		return errors.Join(err, files[i].Close(ctx))
	})
}

func load(ctx context.Context, c *client.Client, dir cfs.Ino, name string) error {
	a, err := resolve(ctx, c, dir, name)
	if err != nil {
		return err
	}
	file, err := c.Open(ctx, a.Ino, os.O_RDONLY)
	if err != nil {
		return err
	}
	_, err = file.Read(ctx, make([]byte, a.Size), 0)
	return errors.Join(err, file.Close(ctx))
}

// checkpoint has each client write its files into one directory.
func (j *job) checkpoint() {
	j.each(func(ctx context.Context, i int, c *client.Client) (err error) {
		for n := 0; n < checkpointFiles && err == nil; n++ {
			err = put(ctx, c, j.checkpoints, fmt.Sprint(i, ".", n), checkpointBytes)
		}
		return err
	})
}

// deleteCheckpoint has each client delete its files, one a second, and waits for the drives.
func (j *job) deleteCheckpoint() {
	j.each(func(ctx context.Context, i int, c *client.Client) (err error) {
		for n := 0; n < checkpointFiles && err == nil; n++ {
			err = remove(ctx, c, j.checkpoints, fmt.Sprint(i, ".", n))
			time.Sleep(time.Second)
		}
		return err
	})
	time.Sleep(2 * time.Second)
}

// changedGroups returns how many groups of a status differ from those before the scenario.
func (j *job) changedGroups(now *admin.Status) (changed int) {
	epochs := map[cfs.PGID]cfs.Epoch{}
	for _, g := range j.before.Groups {
		epochs[g.ID] = g.Epoch
	}
	for _, g := range now.Groups {
		if epochs[g.ID] != g.Epoch {
			changed++
		}
	}
	return changed
}

// loseLeader cuts the leader's power while each client runs df every second, and starts it again.
func (j *job) loseLeader() {
	old := j.Servers[j.before.Leader-1]
	old.CutPower()
	time.AfterFunc(outAfter/2, func() { startLabelled(old) })
	j.keepWorking(10)
}

// keepWorking has each client run df every second. None may lose its session.
func (j *job) keepWorking(seconds int) {
	j.each(func(ctx context.Context, _ int, c *client.Client) (err error) {
		session := c.Session()
		for end := time.Now().Add(time.Duration(seconds) * time.Second); time.Now().Before(end) && err == nil; time.Sleep(time.Second) {
			_, err = c.Statfs(ctx)
		}
		if err == nil && c.Session() != session {
			err = errors.New("the session was lost")
		}
		return err
	})
}

func (j *job) checkElection() (int, int) {
	st := j.await(idle)
	if st.Term == j.before.Term {
		j.t.Fatal("the leader has not changed")
	}
	j.t.Logf("%d groups have changed", j.changedGroups(st))
	return perMember(j)
}

// loseRack cuts the power of a rack without a voter, for long enough that it is rebuilt.
func (j *job) loseRack() {
	for _, s := range slices.DeleteFunc(slices.Clone(j.Servers), func(s *testcluster.Server) bool { return s.Config.FailureDomain != "rack-5" }) {
		s.CutPower()
	}
	j.keepWorking(int(outAfter/time.Second) + 20)
}

// checkRack checks that users keep an eighth of the space. Every member must learn of every changed
// group, and a rack has a tenth of all, so the traffic is divided by both.
func (j *job) checkRack() (int, int) {
	st, err := j.Admin.Status(j.t.Context())
	j.must(err)
	if st.Space.Free < st.Space.Total/9 {
		j.t.Errorf("%d of %d bytes are free", st.Space.Free, st.Space.Total)
	}
	j.must(put(j.t.Context(), j.mounts[0].Client, cfs.RootIno, "after", checkpointBytes))
	j.t.Logf("%d groups have changed; %.1f %% are free; %q", j.changedGroups(st), 100*float64(st.Space.Free)/float64(st.Space.Total), st.Health.Problems)
	return j.members(), j.members() * j.changedGroups(st)
}
