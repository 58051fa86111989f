package farm

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/pprof/profile"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/node"
)

// serverLabel is the profiler's label for the goroutines of a voter.
const serverLabel = "server"

// traffic returns the bytes that a server has sent and received.
func (f *farm) traffic(n *node.Node) float64 { return f.metric(n, "claudefs_wire_bytes_total") }

// metric returns the sum of all series of a server's counter or gauge.
func (f *farm) metric(n *node.Node, name string) (sum float64) {
	families, err := n.Registerer().(prometheus.Gatherer).Gather()
	f.must(err)
	found := false
	for _, family := range families {
		for _, m := range family.Metric {
			if family.GetName() == name {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
				found = true
			}
		}
	}
	if !found {
		f.t.Fatalf("the server has no metric %s", name)
	}
	return sum
}

// profiler takes CPU profiles. It must be created outside the simulation, whose clock would wait
// for the goroutine that writes a profile.
type profiler struct {
	toggle chan struct{}
	result chan profiled
}

type profiled struct {
	data []byte
	err  error
}

func newProfiler(t *testing.T) *profiler {
	p := &profiler{make(chan struct{}), make(chan profiled, 1)}
	t.Cleanup(func() { close(p.toggle) })
	go func() {
		for range p.toggle {
			var data bytes.Buffer
			p.result <- profiled{err: pprof.StartCPUProfile(&data)}
			<-p.toggle
			pprof.StopCPUProfile()
			p.result <- profiled{data: data.Bytes()}
		}
	}()
	return p
}

// next starts a profile, or ends one and returns it.
func (p *profiler) next() ([]byte, error) {
	p.toggle <- struct{}{}
	r := <-p.result
	return r.data, r.err
}

// cost is the work of the server that leads at the end of a scenario.
type cost struct {
	cpu     time.Duration
	bytes   float64
	elapsed time.Duration // simulated
}

// Bounds on one step of a voter. CPU time does not advance the simulated clock, so they are counts.
// A unit of either takes about a microsecond.
var maxStep = map[string]float64{
	"claudefs_raft_longest_apply_step_rows":    32 << 10,
	"claudefs_raft_lease_longest_step_records": 8 << 10,
}

// checkSteps fails if a voter has taken a long step within the last minute.
func (f *farm) checkSteps(scenario string) {
	for name, limit := range maxStep {
		var longest float64
		for _, s := range f.Servers[:voters] {
			longest = max(longest, f.metric(f.node(s), name))
		}
		f.t.Logf("%s: %s is %.0f", scenario, name, longest)
		if longest > limit {
			f.t.Errorf("%s: %s is %.0f, want at most %.0f", scenario, name, longest, limit)
		}
	}
}

// measure runs a scenario. The CPU time comes from a profile of the whole process, so it includes
// the simulated network and disks of the leader, but not garbage collection.
func (f *farm) measure(p *profiler, name string, scenario func()) cost {
	var nodes [voters]*node.Node
	var traffic [voters]float64
	for i := range nodes {
		nodes[i] = f.node(f.Servers[i])
		traffic[i] = -f.traffic(nodes[i])
	}
	runtime.GC()
	_, err := p.next()
	f.must(err)
	began := time.Now()
	scenario()
	data, _ := p.next() // Only the start can fail.
	c := cost{elapsed: time.Since(began)}
	for i, n := range nodes {
		traffic[i] += f.traffic(n)
	}
	leader := f.leader()
	c.bytes = traffic[leader.Config.NodeID-1]
	if *profileDir != "" {
		f.must(os.WriteFile(filepath.Join(*profileDir, fmt.Sprintf("%s-%d.pprof", strings.ReplaceAll(name, " ", "-"), f.servers)), data, 0o644))
	}
	samples, err := profile.ParseData(data)
	f.must(err)
	for _, s := range samples.Sample {
		if slices.Contains(s.Label[serverLabel], leader.String()) && !assistsCollector(s) {
			c.cpu += time.Duration(s.Value[1])
		}
	}
	return c
}

// assistsCollector reports whether a goroutine was made to collect garbage. All servers and clients
// share one heap, so that time depends on how close the whole farm is to heapLimit.
func assistsCollector(s *profile.Sample) bool {
	for _, location := range s.Location {
		for _, line := range location.Line {
			if name := line.Function.Name; name == "runtime.gcAssistAlloc" || name == "runtime.deductSweepCredit" {
				return true
			}
		}
	}
	return false
}
