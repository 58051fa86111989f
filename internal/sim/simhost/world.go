package simhost

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/sim/simfs"
	"github.com/claudefs/claudefs/internal/sim/simnet"
	"github.com/claudefs/claudefs/internal/testkit"
)

// LogEnv is the environment variable that, if set, prints the merged log of all machines. The
// value "debug" adds that level.
const LogEnv = "SIM_LOG"

// World is a network of machines. Set its fields before creating the machines.
type World struct {
	Net *simnet.Network
	Log *slog.Logger
	// DiskBytes is the size of each machine's file system.
	DiskBytes int64
	// Leaked is set if Run has tolerated blocked goroutines, because a file system was full.
	Leaked bool
	// DiskLatency is the mean time of a device operation, and of a sync of a file.
	DiskLatency time.Duration

	seed     uint64
	mu       sync.Mutex
	machines []*Machine
}

// Run calls body in a new bubble. A goroutine that remains a minute after the test's cleanup is a
// failure. The test must not run in parallel with others.
func Run(t *testing.T, seed uint64, body func(*testing.T, *World)) {
	w := &World{Net: simnet.New(seed), Log: newLogger(), DiskBytes: 8 << 30, DiskLatency: 100 * time.Microsecond, seed: seed}
	cryptotest.SetGlobalRandom(t, seed)
	// This mount tells package nvme of the simulation, even if it has no machine.
	defer hostfs.Mount("/simulated", simfs.New("/simulated", 0))()
	emptyPools()
	defer emptyPools()
	defer w.close()
	testkit.Bubble(t, func(t *testing.T) {
		if Deterministic {
			makeDeterministic(t.Context(), seed)
		}
		t.Cleanup(func() { time.Sleep(time.Minute) })
		body(t, w)
	})
}

// close must be deferred. After ENOSPC, the state store abandons Pebble's goroutines and relies on
// the exit of the process, so only then does close suppress the bubble's panic about a leak.
func (w *World) close() {
	for _, m := range w.machines {
		m.unmount()
	}
	if slices.ContainsFunc(w.machines, func(m *Machine) bool { return m.Files().RanOutOfSpace() }) {
		if p := recover(); p != nil && !strings.Contains(fmt.Sprint(p), "blocked goroutines remain") {
			panic(p)
		} else if p != nil {
			w.Leaked = true
		}
	}
}

func newLogger() *slog.Logger {
	if os.Getenv(LogEnv) == "" {
		return slog.New(slog.DiscardHandler)
	}
	level := slog.LevelInfo
	if os.Getenv(LogEnv) == "debug" {
		level = slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{
		Level: level,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
				return slog.String(a.Key, Timestamp())
			}
			return a
		},
	}))
}

// Timestamp returns the simulated time as the log prints it.
func Timestamp() string { return time.Now().UTC().Format("15:04:05.000000") }

// Boot replaces CLOCK_BOOTTIME, which stays real in a bubble.
func Boot() int64 { return time.Now().UnixNano() }

// NewMachine returns a running machine without devices.
func (w *World) NewMachine() *Machine {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := len(w.machines) + 1
	m := &Machine{
		IP: fmt.Sprintf("127.1.%d.%d", n/256, n%256), Dir: fmt.Sprint("/simulated-", n),
		world: w, rng: rand.New(rand.NewPCG(w.seed, uint64(n))), stalls: map[string]time.Duration{},
	}
	m.disks = m.newDisks(simfs.New(m.Dir, w.DiskBytes))
	m.Restart()
	w.machines = append(w.machines, m)
	return m
}

// Machines returns all machines, in the order of their creation.
func (w *World) Machines() []*Machine {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.machines)
}

// Cut applies a fault, such as w.Net.Block, to every route from one set of machines to another.
func Cut(fault func(from, to string) (heal func()), from, to []*Machine) (heal func()) {
	var heals []func()
	for _, a := range from {
		for _, b := range to {
			if a != b {
				heals = append(heals, fault(a.IP, b.IP))
			}
		}
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

// Partition drops all packets between two sets of machines.
func (w *World) Partition(a, b []*Machine) (heal func()) {
	forth, back := Cut(w.Net.Block, a, b), Cut(w.Net.Block, b, a)
	return func() { forth(); back() }
}

// Isolate cuts a machine off from all others that exist now.
func (w *World) Isolate(m *Machine) (heal func()) { return w.Partition([]*Machine{m}, w.Machines()) }
