package linear

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/demo"
)

var (
	timeFlag = flag.Duration("linear.time", 15*time.Second, "how long each run takes")
	runsFlag = flag.Int("linear.runs", 0, "runs of each kind of fault; 0 is one run of all of them mixed")
	seedFlag = flag.Uint64("linear.seed", 0, "seed of the runs, 0 for a new one")
	keepFlag = flag.String("linear.keep", filepath.Join(os.TempDir(), "claudefs-linear"), "where histories of failed runs are kept")
)

// searchTime bounds the search for an order of one part of a history.
const searchTime = time.Minute

// binary is cfs, built once.
var binary string

func TestMain(m *testing.M) { os.Exit(runAll(m)) }

func runAll(m *testing.M) int {
	flag.Parse()
	if reason() != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "claudefs-test-bin-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "cfs")
	if err := build(binary, ""); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// build makes cfs at path.
func build(path, tags string) error {
	cmd := exec.Command("go", "build", "-tags", tags, "-ldflags=-s -w", "-o", path, "../../cmd/cfs")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build cfs: %w\n%s", err, out)
	}
	return nil
}

// reason is why these tests cannot run here.
func reason() string {
	if os.Geteuid() != 0 {
		return "network namespaces need root"
	}
	for _, tool := range []string{"ip", "nft"} {
		if _, err := exec.LookPath(tool); err != nil {
			return "there is no " + tool
		}
	}
	return ""
}

// startCluster starts three nodes with the binary and options in spec, and destroys them when the
// test ends.
func startCluster(t *testing.T, spec cluster.Spec) *cluster.Cluster {
	t.Helper()
	parent, err := os.MkdirTemp(demo.DefaultParent(), "claudefs-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(parent) })
	spec.Dir, spec.Logger = filepath.Join(parent, "c"), slog.New(slog.NewTextHandler(testWriter{t}, nil))
	spec.Nodes, spec.Devices, spec.DeviceSizeBytes = 3, 2, 256<<20
	c, err := cluster.Start(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			for n := range c.Nodes() {
				t.Logf("node %d (running: %v):\n%s", n+1, c.Alive(n+1), cluster.Tail(c.LogPath(n+1), 15))
			}
		}
		if err := c.Destroy(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// newClient connects to c with the options in cfg. The caller closes the client.
func newClient(t *testing.T, c *cluster.Cluster, cfg client.Config) *client.Client {
	t.Helper()
	cfg.Servers, cfg.ClusterID, cfg.Logger = c.Addrs(), c.ClusterID(), slog.New(slog.DiscardHandler)
	cfg.CacheTTL, cfg.MemoryBytes = client.MaxCacheTTL, client.MinMemoryBytes
	cl, err := client.New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return cl
}

// run runs the random workload on a new cluster for d while injecting faults of the given kinds,
// and returns the history.
func run(t *testing.T, binary string, env []string, seed uint64, kinds []evil, d time.Duration) *work {
	t.Helper()
	c := startCluster(t, cluster.Spec{Binary: binary, Env: env, Namespaces: true, Faults: true})
	all := make([]*client.Client, clients)
	for i := range all {
		// Write-behind is linearizable here because no client crashes.
		all[i] = newClient(t, c, client.Config{Name: fmt.Sprint("client ", i), WriteBehind: i%2 == 0})
	}
	w := &work{begun: time.Now(), fresh: worlds(all)}
	rng := rand.New(rand.NewPCG(seed, 1))
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	n := &nemesis{t: t, c: c, rng: rand.New(rand.NewPCG(seed, 2)), did: map[string]int{}}
	var wg sync.WaitGroup
	for i, cl := range all {
		own := rand.New(rand.NewPCG(rng.Uint64(), uint64(i)))
		wg.Go(func() { w.run(ctx, i, cl, own) })
	}
	wg.Go(func() { n.run(ctx, kinds) })
	wg.Wait()
	for _, cl := range all {
		closing, cancel := context.WithTimeout(context.Background(), opTimeout)
		// What a client could not commit any more it has told, or nobody was told of.
		_ = cl.Close(closing)
		cancel()
	}
	t.Logf("seed %d: %d requests settled, %d open, in %v; %v", seed, w.settled, len(w.history)-w.settled, d, n.did)
	return w
}

// worlds makes one world after the other, each by another client, which owns it until others come.
func worlds(all []*client.Client) func(ctx context.Context) (*world, error) {
	id := 0
	return func(ctx context.Context) (*world, error) {
		ctx, cancel := context.WithTimeout(ctx, opTimeout)
		defer cancel()
		id++
		c := all[id%len(all)]
		make := func(dir cfs.Ino, name string, mode uint32) (cfs.Ino, error) {
			a, err := c.Create(ctx, cfs.Cred{}, dir, name, mode, 0, "", true)
			return a.Ino, err
		}
		wd := &world{id: id}
		wd.left.Store(worldOps)
		top, err := make(cfs.RootIno, fmt.Sprint("world-", id), cfs.ModeDir|0o755)
		for _, x := range []struct {
			ino  *cfs.Ino
			name string
			mode uint32
		}{{&wd.dir, "dir", cfs.ModeDir | 0o755}, {&wd.mtime, "mtime", cfs.ModeRegular | 0o644}, {&wd.bytes, "bytes", cfs.ModeRegular | 0o644}, {&wd.lock, "lock", cfs.ModeRegular | 0o644}} {
			if err == nil {
				*x.ino, err = make(top, x.name, x.mode)
			}
		}
		if err == nil {
			err = c.SyncDir(ctx, top) // the clients get the inodes by their numbers, not by their names
		}
		if err == nil {
			_, err = c.SetAttr(ctx, cfs.Cred{}, wd.mtime, cfs.SetMtime, cfs.Attr{})
		}
		return wd, err
	}
}

// keep writes a history that has no order down, to look at.
func keep(t *testing.T, w *work, key string, seed uint64) {
	t.Helper()
	ops := parts(w.history)[key]
	_, info := porcupine.CheckOperationsVerbose(modelOf(partOf(key)), ops, searchTime)
	if err := os.MkdirAll(*keepFlag, 0o755); err != nil {
		t.Error(err)
		return
	}
	base := filepath.Join(*keepFlag, fmt.Sprintf("%d-%s", seed, bytes.ReplaceAll([]byte(key), []byte("/"), []byte("-"))))
	if err := porcupine.VisualizePath(modelOf(partOf(key)), info, base+".html"); err != nil {
		t.Error(err)
	}
	var text bytes.Buffer
	for _, o := range ops {
		fmt.Fprintf(&text, "%d %d %d %s\n", o.ClientId, o.Call, o.Return, describe(o.Input, o.Output))
	}
	if err := os.WriteFile(base+".txt", text.Bytes(), 0o644); err != nil {
		t.Error(err)
	}
	t.Logf("the history is in %s.txt, and to look at in %s.html", base, base)
}

func newSeed() uint64 {
	if *seedFlag != 0 {
		return *seedFlag
	}
	return rand.Uint64() >> 32
}

// TestLinearizable: no history without an order, whatever is broken meanwhile.
func TestLinearizable(t *testing.T) {
	if why := reason(); why != "" {
		t.Skip(why)
	}
	kinds, runs := []string{"mixed"}, 1
	if *runsFlag > 0 {
		kinds, runs = []string{"none", "partition", "pause", "kill", "clock", "disk", "mixed"}, *runsFlag
	}
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			for range runs {
				seed := newSeed()
				w := run(t, binary, nil, seed, evils[kind], *timeFlag)
				v := check(w.history, searchTime)
				for _, key := range v.illegal {
					keep(t, w, key, seed)
				}
				if err := errors.Join(append(w.strange, v.err())...); err != nil {
					t.Errorf("seed %d: %v", seed, err)
				}
				t.Logf("seed %d: operations judged: %v; checks timed out: %d", seed, v.judged, v.timedOut)
			}
		})
	}
}

// testWriter gives the launcher's log to the test.
type testWriter struct{ t *testing.T }

func (w testWriter) Write(p []byte) (int, error) {
	w.t.Log(string(bytes.TrimRight(p, "\n")))
	return len(p), nil
}
