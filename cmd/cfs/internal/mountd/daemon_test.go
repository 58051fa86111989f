package mountd

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// newConfig returns the configuration of a mount of a new cluster.
func newConfig(t *testing.T) Config {
	testkit.NeedFUSE(t)
	return Config{
		Mountpoint: t.TempDir(), Servers: testcluster.New(t, testcluster.Options{}).Addrs,
		Source: "test:/", Timeout: time.Minute,
	}
}

// start runs a daemon until it is ready. The returned function waits for the result of Run.
func start(ctx context.Context, t *testing.T, cfg Config) (wait func() error) {
	t.Helper()
	ready, done := make(chan struct{}), make(chan error, 1)
	go func() { done <- New(cfg).Run(ctx, func() { close(ready) }) }()
	select {
	case <-ready:
	case err := <-done:
		t.Fatalf("Run returned before the mount was ready: %v", err)
	}
	wait = sync.OnceValue(func() error { return <-done })
	t.Cleanup(func() {
		if err := wait(); err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	return wait
}

// shell runs a script in dir. A process can deadlock if it opens files in its own mount.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-c", `cd "$0" && `+script, dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func TestDaemonCommitsBeforeItStops(t *testing.T) {
	cfg := newConfig(t)
	wait := start(t.Context(), t, cfg)
	shell(t, cfg.Mountpoint, "mkdir dir && printf one >dir/a")
	flushed, err := Unmount(cfg.Mountpoint)
	if err != nil || flushed == nil {
		t.Fatalf("Unmount found no daemon: %v", err)
	}
	if err := errors.Join(flushed(t.Context()), wait()); err != nil {
		t.Fatal(err)
	}

	cfg.Path = "/dir"
	ctx, cancel := context.WithCancel(t.Context())
	wait = start(ctx, t, cfg)
	shell(t, cfg.Mountpoint, "printf two >b")
	cancel()
	if err := wait(); err != nil {
		t.Fatal(err)
	}

	start(t.Context(), t, cfg)
	if got := shell(t, cfg.Mountpoint, "cat a b"); got != "onetwo" {
		t.Errorf("got %q, want onetwo", got)
	}
}

func TestTakeoverRefusesChangedSettings(t *testing.T) {
	cfg := newConfig(t)
	if _, _, err := Inherit(cfg.Mountpoint); !errors.Is(err, cfs.NotFound) {
		t.Errorf("Inherit without a mount: got %v, want NotFound", err)
	}
	cfg.Inheritable = CommandLine{Flags: map[string]string{"cache-ttl": "0s"}, Options: "rw"}
	start(t.Context(), t, cfg)
	if _, got, err := Inherit(cfg.Mountpoint); err != nil || !reflect.DeepEqual(got, cfg.Inheritable) {
		t.Errorf("Inherit: got %v, %v, want %v", got, err, cfg.Inheritable)
	}

	cfg.Takeover, cfg.Options.Strict = true, true
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const want = `--coherence cannot change from "close-to-open" to "strict"`
	if err := New(cfg).Run(ctx, cancel); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
	if got := shell(t, cfg.Mountpoint, "mkdir dir && stat -c %i ."); got != "1\n" {
		t.Errorf("the mount point has inode %q, want the root of the mount", got)
	}
}

func TestExitingDaemonSparesTheNextMountOfItsNumber(t *testing.T) {
	testkit.NeedRoot(t)
	d := New(newConfig(t))
	defer d.closeResources()
	if err := d.connect(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	defer d.client.Close(t.Context())
	var exiting *mountLock
	cfg := d.fuseConfig()
	takeLock := cfg.Observer.Mounted
	cfg.Observer = onMount(func(dev string) {
		exiting, _ = holdMountLock(strings.Replace(dev, ":", "-", 1))
		takeLock(dev)
	})
	server, err := fuse.Mount(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	defer server.Unmount()
	if exiting == nil || d.lock == nil {
		t.Fatal("the mount exists without its lock")
	}
	defer d.lock.release(nil)
	exiting.release(nil)
	if _, err := os.Stat(keepDir(d.lock.path)); err != nil {
		t.Errorf("the recovery directory: %v", err)
	}
}
