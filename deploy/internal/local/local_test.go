package local

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/providertest"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestProvider(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	providertest.Provider(t, func(name string) provider.Provider {
		return open(t, Config{Dir: filepath.Join(cfg.Dir, name), Name: name, BinDir: cfg.BinDir}).Parts()
	})
}

func TestHost(t *testing.T) {
	t.Parallel()
	_, h := create(t, prepare(t, newConfig(t)), "conduit-1")
	providertest.Commands(t, h)
	providertest.Services(t, h)
}

func TestHostsAreSeparate(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	cfg.Dir = filepath.Join(cfg.Dir, strings.Repeat("too long, for: a socket ", 8))
	cfg.DriveBytes, cfg.Env = 1<<30, []string{"EXTRA=a b"}
	p := prepare(t, cfg)
	_, one := create(t, p, "storage-a-1")
	_, two := create(t, p, "storage-a-2")
	files := []string{"/etc/cfs-dev-test", "/mnt/cfs-dev-test", topology.DataDir + "/file", topology.StateDir + "/cfs-dev-test"}
	providertest.Shell(t, one, `touch "$@"`, files...)
	for _, file := range files {
		providertest.Shell(t, two, `test ! -e "$1"`, file)
		if _, err := os.Stat(file); err == nil {
			t.Errorf("%s exists on the machine", file)
		}
	}
	for script, want := range map[string]string{
		"uname -n":                            "storage-a-2",
		"echo $CFS_SERVER_DEVICE_SIZE $EXTRA": "1073741824 a b",
		"ip route | cut -d' ' -f1":            "10.77.0.0/16",
		"cat /etc/resolv.conf":                "",
		"test -w /usr/bin || echo read-only":  "read-only",
		"test -e /lab || echo hidden":         "hidden",
		"stat -c %a /var/lib/claudefs-dev":    "700",
		"test -c /dev/fuse; ls /proc/self/fd": "0\n1\n2\n3",
	} {
		if got := providertest.Shell(t, two, script); got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
	mounts, err := mountinfo.Read()
	must(t, err)
	for _, m := range mounts {
		if strings.HasPrefix(m.Point, cfg.Dir) {
			t.Errorf("%s is mounted on the machine", m.Point)
		}
	}
}

func TestProviderOnOrchestrator(t *testing.T) {
	t.Parallel()
	p := prepare(t, newConfig(t))
	_, h := create(t, p, "orchestrator")
	args := p.WatchArgs()
	name, dir := args[slices.Index(args, "--name")+1], args[slices.Index(args, "--dir")+1]
	if got := providertest.Shell(t, h, `cfs-dev helper create "$@"`, dir, name); got != "client-fuse" {
		t.Errorf("the new host is %q", got)
	}
	if instances, err := p.List(t.Context()); err != nil || len(instances) != 2 {
		t.Errorf("List returned %v, %v; want two instances", instances, err)
	}
}

func TestConduitIsDelayed(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	cfg.Delay = 300 * time.Millisecond
	p := prepare(t, cfg)
	inst, conduit := create(t, p, "conduit-1")
	_, storage := create(t, p, "storage-a-1")
	startHelper(t, conduit, "echo")
	rtt, err := time.ParseDuration(providertest.Shell(t, storage, `cfs-dev helper ping "$1"`, inst.Addr.String()))
	// An echo passes the proxy twice, as data does between the sites. Load can only add time.
	if err != nil || rtt < cfg.Delay {
		t.Errorf("an echo took %v, %v; want at least %v", rtt, err, cfg.Delay)
	}
}

// startHelper runs a test helper as a service, and waits until it has printed a line.
func startHelper(t *testing.T, h provider.Host, helper string) {
	t.Helper()
	must(t, h.Install(t.Context(), provider.Service{Name: helper, Args: []string{"cfs-dev", "helper", helper}}))
	must(t, h.Start(t.Context(), helper))
	var log strings.Builder
	testkit.Eventually(t, helper, func() bool {
		must(t, h.Logs(t.Context(), helper, 10, false, &log))
		return log.Len() > 0
	})
	if log.String() != "ready\n" {
		t.Fatalf("%s printed %q", helper, &log)
	}
}

func TestDestroyReleasesHungMount(t *testing.T) {
	t.Parallel()
	p := prepare(t, newConfig(t))
	inst, h := create(t, p, "client-fuse")
	startHelper(t, h, "deadlock")
	must(t, p.Destroy(t.Context(), inst.ID))
	providertest.Gone(t, h)

	_, h = create(t, p, "client-fuse")
	var log strings.Builder
	must(t, h.Logs(t.Context(), "deadlock", 1, false, &log))
	if log.String() != "ready\n" {
		t.Errorf("the replacement has the log %q, want its predecessor's", &log)
	}
}

func TestLostHost(t *testing.T) {
	t.Parallel()
	p := prepare(t, newConfig(t))
	_, h := create(t, p, "chaos-1")
	r, w := io.Pipe()
	done := make(chan error)
	go func() {
		done <- h.Run(t.Context(), provider.Command{Args: []string{"sh", "-c", "echo; exec sleep 600"}, Stdout: w})
	}()
	_, err := bufio.NewReader(r).ReadByte()
	must(t, err)
	must(t, killInit(t.Context(), h.(*host).dir))
	if err := <-done; !errors.Is(err, cfs.Unavailable) {
		t.Errorf("Run returned %v, want an error of the kind Unavailable", err)
	}
	testkit.Eventually(t, "an empty list", func() bool {
		instances, err := p.List(t.Context())
		return err == nil && len(instances) == 0
	})
}

func TestOrphansAreReaped(t *testing.T) {
	t.Parallel()
	_, h := create(t, prepare(t, newConfig(t)), "chaos-1")
	// Run must return although the orphan keeps its output open.
	pid := providertest.Shell(t, h, "sleep 600 & echo $!")
	providertest.Shell(t, h, `kill "$1"`, pid)
	testkit.Eventually(t, "the orphan's removal", func() bool {
		return providertest.Shell(t, h, `test -e "/proc/$1" || echo gone`, pid) == "gone"
	})
}

func TestRebuild(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	p := prepare(t, cfg)
	_, h := create(t, p, "chaos-1")
	must(t, os.WriteFile(filepath.Join(cfg.BinDir, "cfs"), []byte("#!/bin/sh\necho version 2\n"), 0o755))
	before := providertest.Shell(t, h, "cfs")
	must(t, p.Prepare(t.Context(), func(string) {}))
	if after := providertest.Shell(t, h, "cfs"); before != "v1" || after != "version 2" {
		t.Errorf("got %q before Prepare and %q after it", before, after)
	}
}

func TestReboot(t *testing.T) {
	t.Parallel()
	p := prepare(t, newConfig(t))
	_, h := create(t, p, "chaos-1")
	must(t, killInit(t.Context(), p.state))
	providertest.Gone(t, h)
	if _, err := p.Tags(t.Context()); !errors.Is(err, cfs.NotFound) {
		t.Errorf("Tags returned %v, want an error of the kind NotFound", err)
	}
	var starters errgroup.Group
	for range 3 {
		starters.Go(func() error { return p.Prepare(t.Context(), func(string) {}) })
	}
	must(t, starters.Wait())
	if n := watchProcesses(t, p)(); n != 1 {
		t.Errorf("%d processes run, want only the lab", n)
	}
}

// watchProcesses returns a function that counts the processes that run the cluster's cfs-dev.
func watchProcesses(t *testing.T, p *Provider) func() int {
	program, err := os.Open(filepath.Join(p.state, binName, "cfs-dev"))
	if err != nil {
		return func() int { return 0 }
	}
	t.Cleanup(func() { program.Close() }) // until then, its inode number is not reused
	want, err := program.Stat()
	must(t, err)
	return func() (n int) {
		links, err := filepath.Glob("/proc/[0-9]*/exe")
		must(t, err)
		for _, link := range links {
			if got, err := os.Stat(link); err == nil && os.SameFile(got, want) {
				n++
			}
		}
		return n
	}
}

// TestRemoveAfterKill kills a process that prepares a cluster and creates a host. It does so later
// each time, until the process finishes first.
func TestRemoveAfterKill(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	p := open(t, cfg)
	for delay, finished := time.Millisecond, false; !finished; delay += delay / 2 {
		ctx, cancel := context.WithTimeout(t.Context(), delay)
		cmd := exec.CommandContext(ctx, filepath.Join(cfg.BinDir, "cfs-dev"), "helper", "create", cfg.Dir, cfg.Name, cfg.BinDir)
		out, err := cmd.CombinedOutput()
		if finished = ctx.Err() == nil; finished && err != nil {
			t.Errorf("%v: %s", err, out)
		}
		cancel()
		count := watchProcesses(t, p)
		if n := count(); finished && n != 2 {
			t.Errorf("%d processes run, want the lab and a host", n)
		}
		must(t, p.Remove(t.Context()))
		if left, _ := filepath.Glob(cfg.Dir + "/*"); count() != 0 || len(left) > 0 {
			t.Fatalf("after %v: %d processes and the files %q remain", delay, count(), left)
		}
	}
}

func TestMountsOfTheMachineAreNotAborted(t *testing.T) {
	for point, want := range map[string]bool{"/usr": true, "/usr/local/data": true, "/usrdata": false, topology.FUSEMount: false} {
		if got := fromMachine(point, "/"); got != want {
			t.Errorf("%s: got %v, want %v", point, got, want)
		}
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestRemoveKeepsOtherFiles(t *testing.T) {
	t.Parallel()
	cfg := newConfig(t)
	report, notes := filepath.Join(cfg.Dir, reportsName), filepath.Join(cfg.Dir, "notes")
	must(t, os.MkdirAll(report, 0o755))
	p := open(t, cfg)
	must(t, p.Prepare(t.Context(), func(string) {}))
	must(t, errors.Join(os.WriteFile(notes, nil, 0o644), p.Remove(t.Context())))
	wantError(t, p.Prepare(t.Context(), func(string) {}), "is not empty and holds no cluster")
	wantError(t, p.Remove(t.Context()), "is not empty and holds no cluster")
	must(t, os.Symlink(report, p.state))
	wantError(t, p.Remove(t.Context()), "is not a directory that root owns")
	if left, _ := filepath.Glob(cfg.Dir + "/*"); !slices.Equal(left, []string{p.state, notes, report}) {
		t.Errorf("the directory holds %q", left)
	}
}

func TestBadInput(t *testing.T) {
	t.Parallel()
	ctx, cfg := t.Context(), newConfig(t)
	p := prepare(t, cfg)
	for text, change := range map[string]func(*Config){
		"no directory":                   func(c *Config) { c.Dir = "" },
		`invalid cluster name "a/b"`:     func(c *Config) { c.Name = "a/b" },
		"invalid delay":                  func(c *Config) { c.Delay = -1 },
		"invalid drive size":             func(c *Config) { c.DriveBytes = -1 },
		`invalid variable "A"`:           func(c *Config) { c.Env = []string{"A"} },
		"cfs is not in":                  func(c *Config) { c.BinDir = t.TempDir() },
		"belongs to cluster test":        func(c *Config) { c.Name = "other" },
		"cluster has another delay":      func(c *Config) { c.Delay = time.Second },
		"cluster has another drive size": func(c *Config) { c.DriveBytes = 1 << 40 },
	} {
		changed := cfg
		change(&changed)
		other, err := New(ctx, changed)
		if err == nil {
			err = other.Prepare(ctx, func(string) {})
		}
		wantError(t, err, text)
	}
	wantError(t, open(t, Config{Dir: cfg.Dir, Name: "other"}).Remove(ctx), "belongs to cluster test")
	wantError(t, p.SetTags(ctx, map[string]string{"key": strings.Repeat("v", 257)}), "invalid tag")
	_, err := p.Create(ctx, topology.Node{Name: "../x"})
	wantError(t, err, "invalid node name")
	_, h := create(t, p, "chaos-1")
	wantError(t, h.Install(ctx, provider.Service{Name: "../x", Args: []string{"true"}}), "invalid service name")
	wantError(t, h.Install(ctx, provider.Service{Name: "empty"}), "no program given")
	wantError(t, h.Run(ctx, provider.Command{}), "no program given")
	wantError(t, Helper(ctx, []string{labRole}), `only "cfs-dev up" can start`)
}
