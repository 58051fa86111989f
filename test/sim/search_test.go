package sim

import (
	"flag"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/internal/planted"
	"github.com/claudefs/claudefs/internal/sim/simhost"
)

var (
	firstSeed  = flag.Uint64("sim.seed", 1, "the seed to run, or the first one of a search")
	seedCount  = flag.Int("sim.seeds", 100, "the number of seeds to search")
	planFields = flag.String("sim.plan", "{}", "a JSON object whose fields replace those of each seed's plan")
)

// coverageSeeds is the length from which a search must reach all rarePaths.
const coverageSeeds = 300

func needOverlay(t *testing.T) {
	if !simhost.Deterministic {
		t.Skip(`needs the deterministic runtime that "make sim" builds`)
	}
}

// TestSeed runs one seed. It must be the only test of its process, with GOMAXPROCS=1.
func TestSeed(t *testing.T) {
	needOverlay(t)
	p := randomPlan(*firstSeed)
	if err := p.override(*planFields); err != nil {
		t.Fatalf("invalid -sim.plan: %v", err)
	}
	fmt.Printf("plan: %s\n", p)
	r := simulate(t, p, (*run).execute)
	fmt.Printf("trace %08x, reached %q, allowed %s\n", r.trace, r.reached.paths, &r.allowed)
}

// outcome is the result of TestSeed.
type outcome struct {
	seed   uint64
	output string
	err    error
}

var summaryLine = regexp.MustCompile(`(?m)^trace .*`)

func (o outcome) summary() string { return summaryLine.FindString(o.output) }

// runSeed runs TestSeed in a new process.
func runSeed(seed uint64, env ...string) outcome {
	cmd := exec.Command(os.Args[0], "-test.run=^TestSeed$", "-test.timeout=15m", fmt.Sprint("-sim.seed=", seed), "-sim.plan="+*planFields)
	cmd.Env = append(append(os.Environ(), "GOMAXPROCS=1"), env...)
	output, err := cmd.CombinedOutput()
	return outcome{seed, string(output), err}
}

// search runs the seeds in parallel, and yields their outcomes in any order.
func search(env ...string) iter.Seq[outcome] {
	return func(yield func(outcome) bool) {
		var next atomic.Int64
		var workers sync.WaitGroup
		outcomes := make(chan outcome, *seedCount)
		for range runtime.GOMAXPROCS(0) {
			workers.Go(func() {
				for i := next.Add(1); i <= int64(*seedCount); i = next.Add(1) {
					outcomes <- runSeed(*firstSeed+uint64(i-1), env...)
				}
			})
		}
		for i := 0; i < *seedCount && yield(<-outcomes); i++ {
		}
		next.Store(int64(*seedCount))
		workers.Wait()
	}
}

func TestSearch(t *testing.T) {
	needOverlay(t)
	t.Logf("searching %d seeds from %d", *seedCount, *firstSeed)
	var summaries strings.Builder
	for o := range search() {
		if summaries.WriteString(o.summary()); o.err != nil {
			t.Errorf("seed %d failed; replay it with \"make sim SEED=%[1]d\" and the same SIM_FLAGS:\n%.2000s", o.seed, o.output)
		}
	}
	for _, a := range allowances {
		seeds, times := a.usesIn(summaries.String())
		limit := a.limit(*seedCount)
		if t.Logf("%4d seeds (limit %d) allowed %d times: %s", seeds, limit, times, a.name); seeds > limit {
			t.Errorf("too many seeds needed the allowance %q", a.name)
		}
	}
	for _, path := range rarePaths {
		n := strings.Count(summaries.String(), path)
		if t.Logf("%4d seeds reached %q", n, path); n == 0 && *seedCount >= coverageSeeds {
			t.Errorf("no seed reached %q", path)
		}
	}
}

// TestSeedsRepeat requires that nine seeds in ten send the same bytes at the same times twice.
func TestSeedsRepeat(t *testing.T) {
	needOverlay(t)
	first := map[uint64]string{}
	for o := range search() {
		first[o.seed] = o.summary()
	}
	var differ []uint64
	for o := range search() {
		if o.summary() == "" || o.summary() != first[o.seed] {
			differ = append(differ, o.seed)
		}
	}
	if t.Logf("%d of %d seeds repeat; these do not: %v", *seedCount-len(differ), *seedCount, differ); len(differ) > (*seedCount+9)/10 {
		t.Error("too few seeds repeat")
	}
}

func TestSearchFindsPlantedFaults(t *testing.T) {
	needOverlay(t)
	for _, fault := range []string{
		planted.LogNotSynced, planted.StaleRead, planted.DroppedReply, planted.LeaseIgnored, planted.RenameRace, planted.RangeIgnored,
		planted.AttrsKept, planted.EntryKept, planted.PagesKept, planted.ReplayUnchecked,
	} {
		t.Run(fault, func(t *testing.T) {
			for o := range search(planted.Env + "=" + fault) {
				if o.err != nil && runSeed(o.seed).err == nil {
					_, failure, _ := strings.Cut(o.output, "\n")
					t.Logf("seed %d finds it: %.300q", o.seed, failure)
					return
				}
			}
			t.Errorf("none of %d seeds finds it", *seedCount)
		})
	}
}
