package admin_test

import (
	"context"
	"fmt"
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

func TestRebuildOfARackWaitsForADrain(t *testing.T) {
	testkit.Slow(t)
	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3, Devices: 3, DeviceBytes: 48 << 20, Configure: func(cfg *node.Config) {
			cfg.FailureDomain, cfg.OutAfter = fmt.Sprint("rack-", cfg.NodeID), 5*time.Second
			// A job does not count as waiting while the restriper could repair one of its groups.
			cfg.RestripeBytesPerSecond, cfg.RestripeAge = 16<<20, 3*time.Second
		}})
		await := func(ok func(*admin.Status) bool) *admin.Status {
			t.Helper()
			s, err := c.Await(ctx, ok)
			must(err)
			return s
		}
		lost, err := c.Join(ctx)
		must(err)
		total := await(func(s *admin.Status) bool {
			return len(s.Devices) == 12 && s.Health.State == admin.Healthy && len(s.Groups) > 30
		}).Space.Total

		cl := c.NewClient(t, client.Config{})
		// Small stripes fill the groups evenly. Each has its own file, because the restriper would
		// rewrite a stripe with its neighbours, and on these small devices take part of the reserve.
		block := make([]byte, 512<<10)
		for i := range total * 66 / 100 / uint64(len(block)) {
			attr, err := cl.Create(ctx, cfs.Cred{}, cfs.RootIno, fmt.Sprint(i), cfs.ModeRegular|0o600, 0, "", true)
			must(err)
			f, err := cl.Open(ctx, attr.Ino, syscall.O_WRONLY)
			must(err)
			_, err = f.Write(ctx, block, 0)
			must(err)
			must(f.Sync(ctx))
		}

		lost.Kill()
		waits := func(s *admin.Status) bool {
			return slices.ContainsFunc(s.Health.Reasons, func(r admin.Reason) bool {
				return strings.Contains(r.Text, "from node 4 is waiting") && strings.Contains(r.NextStep, `"cfs admin node drain 4"`)
			})
		}
		await(waits)
		time.Sleep(30 * time.Second) // for the backfills and the restriper
		before := await(func(s *admin.Status) bool { return waits(s) && s.Health.FillingSlots == 0 })
		// The reserve is a sixth of what remains. Rewritten stripes land on random devices, and a few
		// more shards on one of these small ones make part of it unusable.
		if before.Space.Free < before.Space.Total/12 {
			t.Fatalf("space %+v", before.Space)
		}
		isWaiting := func(j admin.Job) bool { return j.Waiting && j.ETASeconds == nil }
		if !slices.ContainsFunc(before.Jobs, isWaiting) || slices.ContainsFunc(before.Jobs, func(j admin.Job) bool { return j.State == "running" && !isWaiting(j) }) {
			t.Fatalf("jobs %+v", before.Jobs)
		}

		_, err = c.Admin.DrainNode(ctx, 4, admin.Options{})
		must(err)
		leader, err := c.Leader(ctx)
		must(err)
		leader.Kill()
		leader.Start()
		await(func(s *admin.Status) bool {
			return s.Term > before.Term && s.Leader != 0 && !waits(s) && !slices.ContainsFunc(s.Jobs, isWaiting) && s.Health.ReducedBytes < before.Health.ReducedBytes
		})
	})
}
