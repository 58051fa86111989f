package harness

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/demo"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

const (
	// dirPrefix marks test directories, so that a later run finds those of a killed one.
	dirPrefix = "claudefs-test-"
	// leftoverAge is the age at which a directory without processes counts as abandoned.
	leftoverAge = 10 * time.Minute
	// MountTimeout limits the life of a mount, so that system calls that hang in it fail.
	MountTimeout = 150 * time.Second
)

// BinaryEnv holds the path of cfs in a test's child process or virtual machine.
const BinaryEnv = "CLAUDEFS_TEST_BINARY"

// IgnoreSyncEnv keeps sync(2) from committing a mount. Main sets it, because any program on the
// machine could otherwise add a commit to those that a test counts, or save what it means to lose.
const IgnoreSyncEnv = "CLAUDEFS_IGNORE_SYNC"

// Flags that several test packages share. Zero selects the test's default.
var (
	seedFlag  = flag.Uint64("model.seed", 0, "seed of random operations and faults")
	ChaosFlag = flag.Duration("chaos.time", 0, "how long each chaos test injects faults")
	FSXOps    = flag.Int("fsx.ops", 0, "number of operations in each run of fsx")
	TreeFiles = flag.Int("tree.files", 0, "number of files in the tests of memory usage")
)

// StressTime is the flag -stress.time.
var StressTime = flag.Duration("stress.time", time.Minute, "how long two mounts work in the same directories")

// TreeDirFiles is the number of files in each directory of the tests of memory usage.
const TreeDirFiles = 1000

// Main is the TestMain of every package that uses the harness.
func Main(m *testing.M) {
	flag.Parse()
	_ = os.Setenv(IgnoreSyncEnv, "1") // It fails only for an invalid name.
	if os.Getenv(BinaryEnv) == "" {
		if err := joinCPUBudget(); err != nil {
			fmt.Fprintln(os.Stderr, "join the CPU budget:", err)
			os.Exit(1)
		}
		if os.Geteuid() == 0 {
			removeLeftovers()
		}
	}
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	posixcheck.Must(t, err)
}

// removeLeftovers removes the clusters of test runs that were killed.
func removeLeftovers() {
	dirs, _ := filepath.Glob(filepath.Join(demo.DefaultParent(), dirPrefix+"*"))
	for _, dir := range dirs {
		st, err := os.Stat(dir)
		if err != nil || time.Since(st.ModTime()) < leftoverAge {
			continue
		}
		c, err := cluster.Load(dir, nil)
		if err != nil {
			continue
		}
		running := false
		for n := range c.Nodes() {
			running = running || c.Alive(n+1)
		}
		if !running {
			c.Destroy()
			os.RemoveAll(dir) // A directory that is still in use stays.
		}
	}
}

// ChaosTime returns the value of -chaos.time, or short if the flag is not set.
func ChaosTime(short time.Duration) time.Duration {
	if *ChaosFlag > 0 {
		return *ChaosFlag
	}
	return short
}

// NewSeed returns the value of -model.seed or a new seed, and logs it.
func NewSeed(t *testing.T) uint64 {
	seed := *seedFlag
	if seed == 0 {
		seed = uint64(time.Now().UnixNano()) >> 10 & 0xffffffff
	}
	t.Logf("-model.seed %d", seed)
	return seed
}

// NewRand returns one of the independent random streams of a seed.
func NewRand(seed, stream uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, stream)) }

// OneOf returns one of its arguments at random.
func OneOf[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }
