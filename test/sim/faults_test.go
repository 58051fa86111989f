package sim

import (
	"context"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/sim"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
	"github.com/claudefs/claudefs/node"
)

// target is what a fault acts on.
type target struct {
	*site
	server *testcluster.Server
	rng    *rand.Rand
}

// fault is a kind of fault.
type fault struct {
	// inject returns the function that ends the fault, or nil if the fault does not apply now.
	inject func(target) (heal func())
	// maxLength, if set, limits a fault that the cluster need not outlast.
	minLength, maxLength time.Duration
	// degrades means that the cluster must not call itself healthy while the fault lasts.
	degrades bool
	// damages means that the fault acts only on the weak server.
	damages bool
}

var faults = map[string]fault{
	"restart":               {degrades: true, inject: func(t target) func() { return t.stop(t.shutDown, t.server) }},
	"kill":                  {degrades: true, inject: func(t target) func() { return t.stop((*testcluster.Server).Kill, t.server) }},
	"power cut":             {degrades: true, inject: func(t target) func() { return t.stop((*testcluster.Server).CutPower, t.server) }},
	"power cut at a sync":   {inject: target.cutPowerAtSync},
	"power cut of the site": {maxLength: 4 * time.Second, inject: func(t target) func() { return t.stop((*testcluster.Server).CutPower, t.Servers...) }},
	"mistaken start":        {degrades: true, inject: func(t target) func() { return t.stop(t.startByMistake, t.server) }},
	"clock jump":            {inject: target.jumpClock},

	"isolated server":   {degrades: true, inject: func(t target) func() { return t.world.Partition(machines(t.server), t.everyone()) }},
	"split servers":     {degrades: true, inject: func(t target) func() { return t.world.Partition(machines(t.server), machines(t.Servers...)) }},
	"one-way partition": {degrades: true, inject: func(t target) func() { return t.oneWay(t.world.Net.Block, t.everyone()) }},
	"firewall":          {degrades: true, inject: func(t target) func() { return t.oneWay(t.world.Net.Filter, machines(t.Servers...)) }},
	"broken link": {degrades: true, inject: func(t target) func() {
		others := slices.DeleteFunc(machines(t.Servers...), func(m *simhost.Machine) bool { return m == t.server.Machine })
		if len(others) == 0 {
			return nil
		}
		return t.world.Partition(machines(t.server), []*simhost.Machine{pick(t.rng, others...)})
	}},
	"lost replies": {maxLength: 200 * time.Millisecond, inject: target.loseReplies},
	"latency": {inject: func(t target) func() {
		return t.world.Net.Delay(t.server.Machine.IP, pick[time.Duration](t.rng, 5, 50)*time.Millisecond)
	}},
	"narrow link": {inject: func(t target) func() { return t.world.Net.Narrow(t.eitherEnd().IP, pick[int64](t.rng, 10, 50)*1e6/8) }},
	"split sites": {inject: target.splitSites},

	"client crash":    {inject: target.crashClient},
	"isolated client": {inject: func(t target) func() { return t.world.Isolate(t.fragile.Load().machine) }},
	"expired session": {maxLength: 5 * time.Second, inject: target.expireSession},
	"client misses a server": {inject: func(t target) func() {
		return t.oneWay(t.world.Net.Block, []*simhost.Machine{t.fragile.Load().machine})
	}},
	"outage":          {minLength: 5 * time.Second, maxLength: 20 * time.Second, inject: target.startOutage},
	"client blip":     {maxLength: 3 * time.Second, inject: target.blip},
	"memory pressure": {maxLength: time.Millisecond, inject: target.dropCaches},

	"stalled device": {inject: func(t target) func() { return t.stall(pick(t.rng, t.server.Config.Devices...)) }},
	"device errors": {damages: true, inject: func(t target) func() {
		return t.damageDevice(sim.Faults{ReadErrors: 10, WriteErrors: 10, FlushErrors: 10})
	}},
	"corrupt device":           {damages: true, inject: func(t target) func() { return t.damageDevice(sim.Faults{BitFlips: 4}) }},
	"stalled metadata disk":    {inject: func(t target) func() { return t.stall(t.server.Dir) }},
	"full metadata disk":       {degrades: true, inject: func(t target) func() { return t.fillMetadataDisks(t.server) }},
	"corrupt metadata":         {damages: true, inject: func(t target) func() { return t.corrupt(".sst") }},
	"corrupt replica identity": {damages: true, inject: func(t target) func() { return t.corrupt("REPLICA") }},
	"all metadata disks full":  {maxLength: 8 * time.Second, inject: func(t target) func() { return t.fillMetadataDisks(t.Servers...) }},
}

// cutPath is the fault of plans with Networks.
var cutPath = fault{inject: func(t target) func() {
	return t.world.Net.Unplug(t.eitherEnd().IP, t.rng.IntN(simnet.ExtraNetworks+1))
}}

func (s *site) aim(f fault, rng *rand.Rand) target {
	if f.damages {
		return target{s, s.weakServer, rng}
	}
	return target{s, s.anyServer(rng), rng}
}

// schedulable adapts a fault to package nemesis.
func (s *site) schedulable(name string, f fault) nemesis.Fault {
	length := nemesis.Range{Min: f.minLength, Max: f.maxLength}
	if f.maxLength == 0 {
		length.Max = pick[time.Duration](s.rng, 1, 5, 16) * time.Second
	}
	return nemesis.Fault{Name: name, Length: length, Inject: func(_ context.Context, rng *rand.Rand) (nemesis.Injection, error) {
		t := s.aim(f, rng)
		heal := f.inject(t)
		if heal == nil {
			return nemesis.Injection{}, nemesis.ErrNotApplicable
		}
		s.disks.countFault(1)
		return nemesis.Injection{Target: t.server.String(), Heal: func(context.Context) error {
			s.world.Log.Info("HEAL " + name)
			heal()
			s.disks.countFault(-1)
			return nil
		}}, nil
	}}
}

// shutDown stops a server like systemd, which kills one that takes too long.
func (t target) shutDown(v *testcluster.Server) {
	defer time.AfterFunc(2*time.Second, v.Kill).Stop()
	t.must(v.Stop())
}

// startByMistake stops a server, and starts it with a wrong setting. It must refuse, and the checks
// at the end of the run find any data that it destroyed.
func (t target) startByMistake(v *testcluster.Server) {
	if t.shutDown(v); v.Config.Join != nil { // It would rejoin with an empty directory.
		return
	}
	v.Machine.Restart()
	cfg := v.Config
	cfg.Network = v.Network()
	pick(t.rng,
		func() { cfg.DataDir += "-typo" },
		func() { cfg.ClusterID += "-typo" },
		func() { cfg.NodeID = cfg.NodeID%7 + 1 },
	)()
	defer time.AfterFunc(time.Second, v.Machine.Kill).Stop() // Its disk may be stalled.
	n, err := node.Start(within(time.Second), cfg)
	if t.world.Log.Info("mistaken start", "err", err); err == nil {
		t.violated("%s started as %s/%d in %s", v, cfg.ClusterID, cfg.NodeID, cfg.DataDir)
		t.must(n.Wait(within(0)))
	}
}

func (t target) stop(how func(*testcluster.Server), servers ...*testcluster.Server) func() {
	release := t.claim(servers...)
	if release == nil {
		return nil
	}
	for _, v := range servers {
		t.must(v.Err())
		how(v)
	}
	return func() {
		defer release()
		for _, v := range servers {
			v.Start()
		}
	}
}

// cutPowerAtSync restarts the server half of the time, so that the cut can hit its recovery.
func (t target) cutPowerAtSync() func() {
	release := t.claim(t.server)
	if release == nil {
		return nil
	}
	if t.rng.IntN(2) == 0 {
		t.server.Kill()
		t.server.Start()
	}
	var cut atomic.Bool
	t.server.Machine.BeforeSync(1+t.rng.IntN(30), func() {
		cut.Store(true)
		t.server.CutPower()
		t.world.Log.Info("power cut during a sync")
	})
	return func() {
		defer release()
		if t.server.Machine.BeforeSync(0, nil); cut.Load() {
			t.server.Start()
		}
	}
}

// jumpClock steps a mount's clock far, or a server's a little. It steps one server's far if the
// others can outvote it.
func (t target) jumpClock() func() {
	jump, clock := t.rng.Int64N(int64(time.Minute))-int64(30*time.Second), &t.clockJumps[t.server.Config.NodeID]
	end := func() {}
	switch kind := t.rng.IntN(3); {
	case kind == 0:
		jump, clock = int64(farStep(t.rng)), &t.anyMount(t.rng).clockJump
	case kind == 1 && len(t.Addrs) >= 3 && !t.farClock.Swap(true):
		jump = int64(farStep(t.rng))
		// The leader must hear of the correction before the next step.
		end = func() { time.AfterFunc(time.Second, func() { t.farClock.Store(false) }) }
	}
	clock.Add(jump)
	return func() {
		clock.Add(-jump)
		end()
	}
}

// everyone returns the machines to cut a server off from. If no other server can take over, that
// excludes the steady mounts.
func (t target) everyone() []*simhost.Machine {
	return slices.DeleteFunc(t.world.Machines(), func(machine *simhost.Machine) bool {
		return len(t.Addrs) == 1 && slices.ContainsFunc(t.steady, func(m *mount) bool { return m.machine == machine })
	})
}

func (t target) oneWay(cut func(from, to string) func(), others []*simhost.Machine) func() {
	if t.rng.IntN(2) == 0 {
		return simhost.Cut(cut, machines(t.server), others)
	}
	return simhost.Cut(cut, others, machines(t.server))
}

// loseReplies lets a client's requests through, and then resets its connections.
func (t target) loseReplies() func() {
	client := t.anyMount(t.rng).machine
	heal := simhost.Cut(t.world.Net.Block, machines(t.Servers...), []*simhost.Machine{client})
	return func() {
		t.world.Net.Reset(client.IP)
		heal()
	}
}

func (t target) eitherEnd() *simhost.Machine {
	return pick(t.rng, t.server.Machine, t.fragile.Load().machine)
}

func (t target) splitSites() func() {
	if t.conduit == nil {
		return nil
	}
	heal := t.world.Partition([]*simhost.Machine{t.conduit}, machines(t.Servers...))
	ending := t.policyModel.split()
	return func() {
		ending()
		heal()
	}
}

// crashClient replaces the fragile mount with a spare one, because a new one could not connect
// while other faults are active. The mount's last job checks the order of its commits.
func (t target) crashClient() func() {
	if len(t.spare) == 0 {
		return nil
	}
	m := t.fragile.Load()
	if j := m.lastJob; j != nil {
		j.play(true)
		t.workers.Go(j.mustVerify)
	} else {
		m.crash(pick(t.rng, m.machine.Kill, m.machine.CutPower))
	}
	t.fragile.Store(t.spare[0])
	t.spare = t.spare[1:]
	return func() {}
}

// expireSession cuts the fragile mount off, and ends its session as an administrator.
func (t target) expireSession() func() {
	m := t.fragile.Load()
	heal := t.world.Isolate(m.machine)
	t.workers.Go(func() {
		_, err := t.Admin.ExpireSession(within(5*time.Second), m.client.Session())
		t.world.Log.Info("COMMAND session expire", "client", m.name, "err", err)
	})
	return heal
}

// blip cuts a steady mount off for longer than its leases last, but not as long as its session.
func (t target) blip() func() {
	if time.Since(t.lastBlip) < 15*time.Second {
		return nil
	}
	t.lastBlip = time.Now()
	return t.world.Isolate(pick(t.rng, t.steady...).machine)
}

func (t target) dropCaches() func() {
	if t.Library {
		return nil
	}
	for _, m := range t.steady {
		m.kernel.DropCaches()
	}
	return func() {}
}

func (t target) stall(path string) func() {
	return t.server.Machine.Stall(path, pick(t.rng, 50*time.Millisecond, 2*time.Second, time.Hour))
}

// damageDevice ends with a restart, which is how an administrator returns a failed device.
func (t target) damageDevice(f sim.Faults) func() {
	v := t.server
	release := t.claim(v)
	if release == nil {
		return nil
	}
	if _, err := v.Node(within(time.Millisecond)); err != nil { // It would refuse to start.
		release()
		return nil
	}
	disk := v.Machine.Device(v.Config.Devices[0])
	disk.SetFaults(f)
	if t.rng.IntN(2) == 0 { // Provoke reads.
		_, _ = t.Admin.Scrub(within(100*time.Millisecond), firstDevice(v), admin.Options{})
	}
	return func() {
		defer release()
		if disk.Heal(); f.WriteErrors > 0 {
			v.Kill()
			v.Start()
		}
	}
}

// fillMetadataDisks restarts a server afterwards if it has exited, as its service would.
func (t target) fillMetadataDisks(servers ...*testcluster.Server) func() {
	release := t.claim(servers...)
	if release == nil {
		return nil
	}
	for _, v := range servers {
		v.Machine.Files().Fill(pick[int64](t.rng, 0, 8<<20))
	}
	freed := t.disks.fill(servers)
	return func() {
		defer release()
		defer freed()
		for _, v := range servers {
			files := v.Machine.Files()
			if files.Fill(math.MaxInt64); files.RanOutOfSpace() {
				v.Kill()
				v.Start()
			}
		}
	}
}

// corrupt damages a file of the weak server's replica, and restarts the server to empty its caches.
func (t target) corrupt(suffix string) func() {
	status, err := t.Admin.Status(within(time.Second))
	if err != nil || !survivesNode(status) {
		return nil
	}
	start := t.stop(func(v *testcluster.Server) {
		t.shutDown(v)
		if files := findFiles(v.Machine, v.Config.DataDir, suffix); len(files) > 0 {
			t.world.Log.Info("flipped a bit", "err", v.Machine.Files().FlipBit(pick(t.rng, files...), t.rng))
		}
	}, t.server)
	if start == nil {
		return nil
	}
	start()
	return func() {}
}

func findFiles(m *simhost.Machine, path, suffix string) (found []string) {
	if strings.HasSuffix(path, suffix) {
		return []string{path}
	}
	entries, _ := m.Files().ReadDir(path) // It fails for a file.
	for _, e := range entries {
		found = append(found, findFiles(m, filepath.Join(path, e.Name()), suffix)...)
	}
	return found
}
