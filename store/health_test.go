package store_test

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/store"
)

// healthDevice is a device whose health log is available once ready is closed.
type healthDevice struct {
	nvme.Device
	ready   chan struct{}
	queries atomic.Int32
}

func (d *healthDevice) Health() (nvme.Health, error) {
	d.queries.Add(1)
	<-d.ready
	return nvme.Health{}, nil
}

func TestScrapeOmitsHealthOfHangingDevice(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &rig{t: t}
		arena, err := iopath.NewArena(16 << 20)
		r.must(err)
		defer arena.Close()
		engine := iopath.NewBlocking(8)
		defer engine.Close()
		logs, devices := map[cfs.DeviceID]*nvme.Log{}, []*healthDevice(nil)
		for slot := range uint16(2) {
			id, path := cfs.MakeDeviceID(testNode, slot), filepath.Join(t.TempDir(), "device")
			r.must(os.WriteFile(path, nil, 0o600))
			r.must(os.Truncate(path, deviceLen))
			dev, err := nvme.OpenDevice(path, engine)
			r.must(err)
			defer dev.Close()
			r.must(nvme.Format(dev, nvme.Superblock{ClusterID: "t", Device: id}, false))
			devices = append(devices, &healthDevice{Device: dev, ready: make(chan struct{})})
			logs[id], err = nvme.OpenLog(devices[slot], arena, nvme.LogOptions{})
			r.must(err)
			defer logs[id].Close()
		}
		reg := prometheus.NewRegistry()
		store.New(store.Config{Node: testNode, Devices: logs, Arena: arena, Metrics: store.NewMetrics(reg)})
		wantReports := func(want int) {
			t.Helper()
			families, err := reg.Gather()
			r.must(err)
			got := 0
			for _, f := range families {
				if f.GetName() == "claudefs_store_device_health_critical" {
					got = len(f.Metric)
				}
			}
			if got != want {
				t.Errorf("%d devices report their health, want %d", got, want)
			}
		}
		close(devices[1].ready)
		wantReports(1)
		wantReports(1)
		close(devices[0].ready)
		synctest.Wait()
		wantReports(2)
		if n := devices[0].queries.Load(); n != 1 {
			t.Errorf("the hanging device was queried %d times, want 1", n)
		}
	})
}
