package tenants

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
)

func TestScrapesShareAScanOfManyOwners(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const owners = 1000
		log := controltest.New(t)
		dir, s := createVolume(log, cfs.RootIno, "v"), New(log, Config{})
		registry := prometheus.NewRegistry()
		registry.MustRegister(NewMetrics(func() *Service { return s }))
		fill := func(uid uint32) {
			log.MustCommit(cfs.Op{Kind: cfs.OpSetOwnerQuota, Ino: dir, Flags: uint32(cfs.OwnerUser), Index: uint64(uid), Quota: cfs.Quota{Inodes: 1}})
			log.Do(cfs.Op{Kind: cfs.OpSetAttr, Ino: dir, Mask: cfs.SetUID, Attr: cfs.Attr{UID: uid}})
		}
		scrape := func() (full float64, rows int64) {
			log.Scanned.Store(0)
			families, err := registry.Gather()
			if err != nil || len(families) != 1 {
				t.Fatal(families, err)
			}
			return families[0].Metric[0].Gauge.GetValue(), log.Scanned.Load()
		}
		release := cfs.Op{Kind: cfs.OpSetAttr, Ino: dir, Mask: cfs.SetUID}
		fill(1)
		before, _ := scrape()
		log.Do(release)
		if after, _ := scrape(); before != 1 || after != 0 {
			t.Errorf("with few owners, %v and then %v are full, want 1 and 0", before, after)
		}
		for uid := range uint32(owners) {
			fill(1 + uid)
		}
		scrape()
		log.Do(release)
		if full, rows := scrape(); full != 1 || rows > 10 {
			t.Errorf("a second scrape scanned %d rows and found %v full owners, want the cached 1", rows, full)
		}
		time.Sleep(time.Second)
		if full, _ := scrape(); full != 0 {
			t.Errorf("%v owners are still full after a second", full)
		}
	})
}
