package simhost

import (
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim"
	"github.com/claudefs/claudefs/internal/sim/simfs"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
)

// disks is the storage of one run of a machine.
type disks struct {
	*simfs.FS
	machine *Machine
	devices map[string]*sim.Disk // by path
}

func (m *Machine) newDisks(files *simfs.FS) *disks {
	d := &disks{FS: files, machine: m, devices: map[string]*sim.Disk{}}
	files.BeforeSync = func(path string) {
		// Pebble holds mutexes while it syncs, so with the standard runtime only the Raft log is slow.
		if Deterministic || strings.Contains(path, "/wal/") {
			d.wait(m.Dir)
		}
		d.countSync()
	}
	return d
}

// wait sleeps for the time of one operation. The disks of a crashed run take no time.
func (d *disks) wait(path string) {
	m := d.machine
	for start := time.Now(); ; {
		m.mu.Lock()
		released, crashed, stall := m.released.Next(), m.disks != d, m.stalls[path]-time.Since(start)
		latency := time.Duration(m.rng.ExpFloat64() * float64(m.world.DiskLatency))
		m.mu.Unlock()
		if crashed {
			return
		}
		if stall <= 0 {
			time.Sleep(latency)
			return
		}
		select {
		case <-time.After(stall):
		case <-released:
		}
	}
}

func (d *disks) countSync() {
	m := d.machine
	var fn func()
	m.mu.Lock()
	if m.disks == d {
		if m.syncsLeft--; m.syncsLeft == 0 {
			fn = m.atSync
		}
	}
	m.mu.Unlock()
	if fn != nil {
		fn()
	}
}

// OpenDevice is how package nvme opens a path of this machine. It returns nil for an unknown path.
func (d *disks) OpenDevice(path string) nvme.Device {
	d.machine.mu.Lock()
	defer d.machine.mu.Unlock()
	if d.devices[path] == nil {
		return nil
	}
	return device{d, d.devices[path], path}
}

// device implements nvme.Device.
type device struct {
	disks *disks
	disk  *sim.Disk
	path  string
}

func (d device) wrap(err error) error {
	if err != nil {
		return cfs.E("device "+d.path, cfs.IO, err)
	}
	return nil
}

func (d device) Info() nvme.Info {
	return nvme.Info{Path: d.path, SizeBytes: d.disk.SizeBytes(), LogicalBlockBytes: cfs.BlockSize}
}

func (d device) Read(p []byte, off int64) error { return d.ReadMany([]iopath.ReadOp{{P: p, Off: off}}) }

func (d device) ReadMany(ops []iopath.ReadOp) (err error) {
	d.disks.wait(d.path)
	for i := 0; i < len(ops) && err == nil; i++ {
		err = d.disk.Read(ops[i].P, ops[i].Off)
	}
	return d.wrap(err)
}

func (d device) Write(ops []iopath.WriteOp) error {
	batch := make([]sim.Write, len(ops))
	for i := range ops {
		batch[i] = sim.Write{P: ops[i].P, Off: ops[i].Off, Sync: ops[i].Sync}
	}
	d.disks.wait(d.path)
	return d.wrap(d.disk.Write(batch...))
}

func (d device) Flush() error {
	d.disks.wait(d.path)
	d.disks.countSync()
	return d.wrap(d.disk.Flush())
}

// Health implements nvme.HealthReader. A device has a SMART log only after SetCriticalWarning.
func (d device) Health() (nvme.Health, error) {
	if bits, ok := d.disks.machine.warnings.Load(d.path); ok {
		return nvme.Health{Critical: bits.(uint8)}, nil
	}
	return nvme.Health{}, cfs.E("health of "+d.path, cfs.Unsupported, nil)
}

// Gone reports whether PullDevice has disconnected the device.
func (d device) Gone() bool {
	m := d.disks.machine
	m.mu.Lock()
	defer m.mu.Unlock()
	return d.disks.devices[d.path] != d.disk && d.disk.Stopped()
}

func (device) Discard(_, _ int64) error { return nil }
func (device) Close() error             { return nil }
