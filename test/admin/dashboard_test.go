package admin

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/querytest"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var dashboardShots = flag.String("dashboard.shots", "", "keep the screenshots of TestDashboard in this directory")

// dashboardSource is the directory of the dashboard's npm package.
const dashboardSource = "../../mgmt/internal/ui/web"

// TestDashboard uses the dashboard in Chromium. This file prepares the cluster and injects the
// faults; the steps that it names are in the directory test/steps of the dashboard's source.
func TestDashboard(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	ctx := t.Context()
	b := startBrowser(t)
	s := startDashboardSites(t)
	server := startDashboard(t, s.A, "mgmt", "--query-program="+querytest.Program(t))
	b.step("logInWithForm", server.loginURL("admin"))
	b.step("emptyPages", "")

	must(t, s.Pair(ctx))
	s.MountA()
	s.MountB()
	createDashboardData(t, s)
	stopLoad := runDashboardLoad(t, filepath.Join(s.DirA, "scratch"))
	b.step("health", "")
	stopJob := startJob(t, controlGroups(t, "", "<img src=x onerror=alert(1)>.scope")[0], s.DirA, "while :; do ls >/dev/null; sleep 0.1; done")
	b.step("clients", "")
	stopJob()
	stopLoad()
	for _, name := range []string{"capacity", "volumes", "teams", "replication", "slowOperations", "events", "sqlConsole", "keyboard", "darkAndNarrow"} {
		b.step(name, "")
	}
	harness.Admin(t, s.A, "snapshot", "create", "/names", "before")
	harness.Shell(t, s.DirA, "rm names/*/file")
	b.step("deletedFiles", "")
	b.step("drainDevice", "2/1")
	_, spare, err := s.A.AddDevice(1)
	must(t, err)
	b.step("replaceDevice", spare)
	b.step("logOut", "")

	readOnly := server.loginURL("read-only")
	b.step("logInWithURL", readOnly)
	b.step("readOnlyToken", "")
	must(t, s.A.Kill(3))
	b.step("nodeDown", "3")
	must(t, s.A.Kill(2))
	b.step("noQuorum", "")
	server.revoke(readOnly)
	b.step("sessionExpired", "")

	// A server that starts without its state during an outage cannot build an index.
	server.Kill()
	must(t, errors.Join(s.A.KillAll(), os.RemoveAll(server.StateDir())))
	server.Args = append(server.Args, "--timeout=1s")
	must(t, server.Start(ctx))
	b.step("logInWithURL", server.loginURL("admin"))
	b.step("clusterDown", "")
	b.step("indexBuilding", "")

	server = startDashboard(t, s.B, "mgmt", "--query-program="+filepath.Join(t.TempDir(), "cfs-query"))
	b.step("logInWithURL", server.loginURL("admin"))
	b.step("queriesUnavailable", "")
	server.Kill()
	b.step("serverDown", "")
}

// startDashboardSites starts a site that can spare devices, and a small peer.
func startDashboardSites(t *testing.T) *harness.TwoSites {
	testkit.Build(t, "cfs-conduit")
	dir := filepath.Join(harness.TempDir(t), "c")
	spec := cluster.SitesSpec{A: harness.SiteSpec(t, dir, 3), B: harness.SiteSpec(t, dir, 1)}
	spec.A.Devices, spec.A.ClusterID, spec.A.TLS, spec.B.TLS = 3, "lab", true, true
	sites, err := cluster.StartSites(t.Context(), spec)
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			harness.LogSites(t, sites)
		}
		must(t, sites.Destroy())
	})
	return &harness.TwoSites{Sites: sites, T: t}
}

// dashboardServer is a running "cfs mgmt".
type dashboardServer struct {
	*cluster.Gateway
	t *testing.T
}

func startDashboard(t *testing.T, c *cluster.Cluster, name string, args ...string) dashboardServer {
	g, err := c.StartMgmt(t.Context(), name, "", args...)
	must(t, err)
	return dashboardServer{g, t}
}

func (s dashboardServer) loginURL(role string) string {
	url, err := s.LoginURL(s.t.Context(), "--role", role)
	must(s.t, err)
	return url
}

func (s dashboardServer) revoke(loginURL string) {
	_, token, _ := strings.Cut(loginURL, "#token=")
	harness.Output(s.t, harness.Binary(s.t), "mgmt", "token", "revoke", token, "--api", s.APISocket())
}

// dashboardTree creates the files that the steps expect. Its users are not in any user database.
const dashboardTree = `
fill() { mkdir -p "$1"; for i in $(seq "$3"); do head -c "$4" /dev/zero >"$1/part-$i.$5"; done; chown -R "$2" "$1"; }
fill datasets/images   61001 4 2M   tar
fill datasets/speech   61002 2 2M   flac
fill checkpoints/run-7 61001 3 2M   pt
fill checkpoints/run-8 61003 1 3M   pt
fill builds            61004 5 1M   o
fill home/analysis     61002 6 512K csv
fill logs              0     4 512K log
mkdir scratch names
for name in '<img src=x onerror=alert(1)>' "\"double\" 'single'" =1+1 \
  "$(printf 'report\342\200\256fdp.exe')" "$(printf 'two\nlines')" "$(printf 'bad\377')"; do
  mkdir "names/$name"
  head -c 128K /dev/zero >"names/$name/file"
done
`

func createDashboardData(t *testing.T, s *harness.TwoSites) {
	volume := func(args ...string) {
		_, err := s.A.Admin(t.Context(), append([]string{"volume"}, args...)...)
		must(t, err)
	}
	volume("create", "/datasets")
	volume("create", "/home", "--quota-bytes", "64MiB", "--quota-inodes", "100")
	harness.Shell(t, s.DirA, dashboardTree)
	s.MustDrain()
	volume("set", "/datasets", "--quota-bytes", "14MiB") // nearly full
	s.WhilePaused(func() {
		harness.Shell(t, s.DirA, "echo a >home/plan.txt")
		harness.Shell(t, s.DirB, "echo b >home/plan.txt")
	})
	s.MustDrain()
}

// runDashboardLoad writes and reads files at a varying rate until the result is called.
func runDashboardLoad(t *testing.T, dir string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var g errgroup.Group
	g.Go(func() error {
		data := make([]byte, 1<<20)
		for i := 0; ctx.Err() == nil; i++ {
			name := filepath.Join(dir, fmt.Sprint("block-", i%4))
			f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|syscall.O_DIRECT|syscall.O_SYNC, 0o644)
			if err != nil {
				return err
			}
			_, writeErr := f.Write(data)
			_, readErr := f.ReadAt(data, 0)
			if err := errors.Join(writeErr, readErr, f.Close()); err != nil {
				return err
			}
			time.Sleep(rand.N(200 * time.Millisecond))
		}
		return nil
	})
	stop = func() {
		cancel()
		if err := g.Wait(); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop)
	return stop
}

// browser is the process that drives Chromium.
type browser struct {
	t       *testing.T
	steps   *json.Encoder
	results *json.Decoder
}

func startBrowser(t *testing.T) *browser {
	chromium, err := exec.LookPath("chromium")
	node, nodeErr := exec.LookPath("node")
	_, statErr := os.Stat(filepath.Join(dashboardSource, "node_modules"))
	if err := errors.Join(err, nodeErr, statErr); err != nil {
		testkit.Missing(t, "%v: run make deps-browser", err)
	}
	shots := *dashboardShots
	if shots == "" {
		shots = t.TempDir()
	}
	shots, err = filepath.Abs(shots)
	must(t, err)

	cmd := exec.Command(node, "test/browser.ts", chromium, shots)
	cmd.Dir, cmd.Stderr = dashboardSource, harness.LogWriter{T: t}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { must(t, errors.Join(stdin.Close(), cmd.Wait())) })
	return &browser{t, json.NewEncoder(stdin), json.NewDecoder(stdout)}
}

// step runs a step. A failure ends the test, because each step builds on the earlier ones.
func (b *browser) step(name, argument string) {
	b.t.Helper()
	start := time.Now()
	must(b.t, b.steps.Encode(map[string]string{"name": name, "argument": argument}))
	var failure string
	must(b.t, b.results.Decode(&failure))
	if failure != "" {
		b.t.Fatalf("step %s: %s", name, failure)
	}
	b.t.Logf("step %s passed in %v", name, time.Since(start).Round(time.Millisecond))
}
