package admin_test

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/sim/simhost"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
)

// alerting returns the codes of the checks that fail and are not silenced.
func alerting(s *admin.Status) (codes []string) {
	for _, c := range s.Health.Checks() {
		if (c.Failing || c.Code == "cluster-degraded" && s.Health.State != admin.Healthy) && !c.Silenced {
			codes = append(codes, c.Code)
		}
	}
	return codes
}

func TestMutesExpireAndOutlastTheLeader(t *testing.T) {
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		ctx, cluster := t.Context(), testcluster.New(t, testcluster.Options{World: w, Servers: 3, Configure: func(c *node.Config) {
			if c.FaultInjection = true; c.NodeID == 2 {
				c.ClockOffset = 3 * time.Second
			}
		}})
		c := cluster.Admin
		s := succeed(c.Status(ctx))
		if got := alerting(s); !slices.Equal(got, []string{"clock-skew", "fault-injection"}) {
			t.Fatalf("alerts for %q", got)
		}
		wantOnce(t, s.Health.Warnings, "the clock of node 2 is 3s ahead")
		for code, want := range map[string]cfs.Kind{
			"data-lost": cfs.Invalid, "client-lost-changes": cfs.Invalid, "node-down": cfs.Invalid, "clock": cfs.NotFound, "\xff": cfs.NotFound,
		} {
			if _, err := c.Mute(ctx, code, 0, ""); cfs.KindOf(err) != want {
				t.Errorf("muting %q: %v, want %v", code, err, want)
			}
		}
		succeed(c.Mute(ctx, "clock-skew", 20*time.Second, ""))
		succeed(c.Mute(ctx, "fault-injection", 0, "a test cluster"))
		leader := succeed(cluster.Leader(ctx))
		time.Sleep(5 * time.Second) // for the voters to copy the events
		leader.CutPower()
		time.Sleep(3 * time.Second)
		leader.Start()
		s = succeed(cluster.Await(ctx, func(s *admin.Status) bool { return s.Health.State == admin.Healthy }))
		if h := s.Health; len(h.Mutes) != 2 || len(h.Warnings) > 0 || len(alerting(s)) > 0 || len(h.Reasons) != 4 || !h.Reasons[0].Muted {
			t.Errorf("with both muted: %+v", h)
		}
		time.Sleep(15 * time.Second)
		if s = succeed(c.Status(ctx)); !slices.Equal(alerting(s), []string{"clock-skew"}) || len(s.Health.Mutes) != 1 {
			t.Errorf("after one has expired: %+v", s.Health)
		}
		succeed(c.Unmute(ctx, "fault-injection"))
		if s = succeed(c.Status(ctx)); len(s.Health.Warnings) != 4 || len(s.Health.Mutes) > 0 {
			t.Errorf("without mutes: %+v", s.Health)
		}
		wantOnce(t, succeed(c.ListEvents(ctx, admin.EventFilter{})), `health mute: fault-injection is muted permanently ("a test cluster")`, "health unmute")
	})
}

func TestMaintenanceSilencesOnlyItsOwnEffects(t *testing.T) {
	testkit.Slow(t)
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		ctx, cluster := t.Context(), testcluster.New(t, testcluster.Options{World: w, Servers: 5, Devices: 2})
		c := cluster.Admin
		cl := cluster.NewClient(t, client.Config{})
		attr := succeed(cl.Create(ctx, cfs.Cred{}, cfs.RootIno, "data", cfs.ModeRegular|0o600, 0, "", true))
		f := succeed(cl.Open(ctx, attr.Ino, syscall.O_WRONLY))
		for i := range uint64(8) {
			succeed(f.Write(ctx, make([]byte, 256<<10), i<<18))
			succeed(0, f.Sync(ctx))
		}
		succeed(c.Mute(ctx, "file-backup-old", 0, ""))
		wantAlerts := func(when string, want ...string) {
			t.Helper()
			time.Sleep(15 * time.Second)
			if s := succeed(c.Status(ctx)); !slices.Equal(alerting(s), want) || s.Health.State != admin.Degraded {
				t.Errorf("%s: alerts for %q, want %q: %+v", when, alerting(s), want, s.Health)
			}
		}
		failure := []string{"node-down", "device-down", "data-reduced", "cluster-degraded"}
		succeed(c.SetMaintenance(ctx, 1, time.Hour, admin.Options{}))
		cluster.Servers[0].CutPower()
		wantAlerts("in maintenance")
		cluster.Servers[1].CutPower()
		time.Sleep(15 * time.Second)
		if got := alerting(succeed(c.Status(ctx))); !slices.Contains(got, "node-down") || !slices.Contains(got, "device-down") {
			t.Errorf("after a second failure: alerts for %q", got)
		}
		cluster.Servers[1].Start()
		wantAlerts("after its end")
		succeed(c.SetMaintenance(ctx, 1, 0, admin.Options{}))
		wantAlerts("after the maintenance", failure...)
	})
}

func TestGrownDrive(t *testing.T) {
	var path string
	cluster := testcluster.New(t, testcluster.Options{Devices: 1, Configure: func(c *node.Config) { path = c.Devices[0] }})
	size := succeed(os.Stat(path)).Size()
	for _, growth := range []int64{1 << 20, 64 << 20} {
		want := growth > 4<<20 // a segment
		if err := os.Truncate(path, size+growth); err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(succeed(cluster.Admin.Status(t.Context())).Health.Warnings, "\n")
		if strings.Contains(warnings, "has grown") != want || want && !strings.Contains(warnings, "by 64.0 MiB") {
			t.Errorf("after a growth of %d bytes: %s", growth, warnings)
		}
	}
}
