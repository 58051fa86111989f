package sim

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/node"
)

// writeAndRead has each of several clients write, sync and read back a piece, again and again.
func writeAndRead(t *testing.T, c *testcluster.Cluster, clients int, pause, total time.Duration) {
	var group sync.WaitGroup
	ctx, end := t.Context(), time.Now().Add(total)
	for range clients {
		cl := c.NewClient(t, client.Config{NoHedge: true})
		group.Go(func() {
			for data := make([]byte, 256<<10); time.Now().Before(end); time.Sleep(pause) {
				f, _, err := cl.Tmpfile(ctx, cfs.Cred{}, cfs.RootIno, 0o600, true, os.O_RDWR)
				if err == nil {
					_, writeErr := f.Write(ctx, data, 0)
					syncErr := f.Sync(ctx)
					_, readErr := f.Read(ctx, data, 0)
					err = errors.Join(writeErr, syncErr, readErr, f.Close(ctx))
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
}

func TestHealthNamesSlowHostsButNotLoad(t *testing.T) {
	testkit.Bulk(t)
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		var readDelay atomic.Int64
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, Configure: func(cfg *node.Config) {
			if cfg.NodeID == 1 {
				cfg.ReadDelay = func() time.Duration { return time.Duration(readDelay.Load()) }
			}
		}})
		want := func(patterns ...string) {
			t.Helper()
			status, err := c.Admin.Status(t.Context())
			posixcheck.Must(t, err)
			got := slices.DeleteFunc(status.Health.Warnings, func(w string) bool { return strings.Contains(w, "backup") })
			matches := func(text, pattern string) bool { return regexp.MustCompile(pattern).MatchString(text) }
			if status.Health.State != admin.Healthy || !slices.EqualFunc(got, patterns, matches) {
				t.Errorf("got %s with %q, want %q", status.Health.State, got, patterns)
			}
		}
		second, third := c.Servers[1], c.Servers[2]
		widen := w.Net.Narrow(third.Machine.IP, 1<<20)
		writeAndRead(t, c, 4, 0, 45*time.Second) // saturates that link
		want()
		widen()

		readDelay.Store(int64(300 * time.Millisecond))
		heal := second.Machine.Stall(second.Config.Devices[1], 100*time.Millisecond)
		w.Net.SetPropagationDelay(third.Machine.IP, 20*time.Millisecond)
		third.Machine.SetCriticalWarning(third.Config.Devices[0], 20)
		writeAndRead(t, c, 1, 200*time.Millisecond, 50*time.Second)
		alarm := "device 3/0 .*SMART warning: degraded reliability, failed power-loss protection"
		want(alarm, "device 2/1 .* is slow", "node 1 is slow: a single read", "node 3 is slow: a round trip")

		readDelay.Store(0)
		heal()
		w.Net.SetPropagationDelay(third.Machine.IP, 0)
		writeAndRead(t, c, 1, 500*time.Millisecond, 22*time.Second)
		want(alarm)
	})
}

// failingChecks returns the codes of the failing checks, apart from those about backups.
func failingChecks(t *testing.T, c *testcluster.Cluster) []string {
	t.Helper()
	status, err := c.Await(t.Context(), func(s *admin.Status) bool { return s.Health.State == admin.Healthy })
	posixcheck.Must(t, err)
	return slices.DeleteFunc(status.Health.Failing, func(code string) bool { return strings.Contains(code, "backup") })
}

func TestHealthNamesSlowMetadataDisks(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		var delay atomic.Int64
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, Configure: func(cfg *node.Config) {
			cfg.SyncDelay = func() time.Duration { return time.Duration(delay.Load()) }
		}})
		delay.Store(int64(200 * time.Millisecond))
		writeAndRead(t, c, 1, 2*time.Second, 45*time.Second)
		if got := failingChecks(t, c); !slices.Equal(got, []string{"metadata-disk-slow"}) {
			t.Errorf("with three slow disks: %q", got)
		}
		delay.Store(0)
		writeAndRead(t, c, 1, 2*time.Second, 12*time.Second)
		if got := failingChecks(t, c); len(got) > 0 {
			t.Errorf("after their repair: %q", got)
		}
	})
}

func TestHealthNamesCrashesButNotRestarts(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3})
		s := c.Servers[2]
		for i, step := range []struct {
			end  func()
			want []string
		}{{}, {}, {}, {}, {end: s.Kill}, {end: s.CutPower}, {s.Kill, []string{"node-crashing"}}, {nil, []string{"node-crashing"}}} {
			if step.end != nil {
				step.end()
			}
			s.Start()
			_, err := s.Node(t.Context())
			posixcheck.Must(t, err)
			if got := failingChecks(t, c); !slices.Equal(got, step.want) {
				t.Errorf("after start %d: %q, want %q", i, got, step.want)
			}
		}
	})
}
