package simhost

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/notify"
	"github.com/claudefs/claudefs/internal/sim"
	"github.com/claudefs/claudefs/internal/sim/simfs"
	"github.com/claudefs/claudefs/internal/sim/simnet"
)

// Machine has an IP address, a file system and devices. It is safe for concurrent use.
//
// Go cannot kill goroutines. Kill and CutPower therefore copy the disks, and leave the old process
// where nothing can observe it. The caller shuts that process down, and then calls Restart.
type Machine struct {
	IP  string
	Dir string // the root of the file system, which package hostfs resolves

	world    *World
	released notify.Notifier // a stall has ended, or the machine has crashed

	mu        sync.Mutex // guards the fields below, and the devices of all its disks
	rng       *rand.Rand
	host      *simnet.Host // nil before the first start
	crashed   bool
	disks     *disks
	attached  int // the number of devices so far, with the removed ones
	unmount   func()
	stalls    map[string]time.Duration // by device path, or Dir
	warnings  sync.Map                 // nvme.Health.Critical by device path
	syncsLeft int
	atSync    func()
}

// Network returns the sockets of the machine's current run.
func (m *Machine) Network() *simnet.Host {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.host
}

// Files returns the file system. After a crash, it is the one that Restart will mount.
func (m *Machine) Files() *simfs.FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.disks.FS
}

// AddDevice attaches a blank device and returns its path.
func (m *Machine) AddDevice(sizeBytes int64) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	path := fmt.Sprint(m.Dir, "/device-", m.attached)
	m.attached++
	m.disks.devices[path] = sim.NewDisk(sim.DiskConfig{SizeBytes: sizeBytes, Seed: m.rng.Uint64()})
	return path
}

// RemoveDevice detaches a device. A process that has it open can still use it.
func (m *Machine) RemoveDevice(path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.disks.devices, path)
}

// PullDevice disconnects a device and cuts its power, and returns the disk as it is afterwards.
func (m *Machine) PullDevice(path string) *sim.Disk {
	disk := m.Device(path)
	m.RemoveDevice(path)
	return disk.AfterPowerCut()
}

// ReturnDevice attaches a disk that RemoveDevice or PullDevice has detached.
func (m *Machine) ReturnDevice(path string, d *sim.Disk) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.disks.devices[path] = d
}

// SetCriticalWarning sets the bits that the SMART log of a device reports.
func (m *Machine) SetCriticalWarning(path string, bits uint8) { m.warnings.Store(path, bits) }

// Device returns the disk at a path. A crash replaces it.
func (m *Machine) Device(path string) *sim.Disk {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.disks.devices[path]
}

// Kill acts like SIGKILL: connections are reset, and everything that was written stays.
func (m *Machine) Kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.host.Kill()
	m.crash(m.disks.AfterKill(), (*sim.Disk).AfterKill)
}

// CutPower silences the machine, and loses a random part of what was not synced.
func (m *Machine) CutPower() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.host.PowerOff()
	m.crash(m.disks.AfterPowerCut(m.rng), (*sim.Disk).AfterPowerCut)
}

func (m *Machine) crash(files *simfs.FS, after func(*sim.Disk) *sim.Disk) {
	next := m.newDisks(files)
	for path, d := range m.disks.devices {
		next.devices[path] = after(d)
	}
	m.disks, m.crashed, m.syncsLeft = next, true, 0
	m.released.Notify()
}

// Restart makes a crashed machine usable again. It does nothing to a running one.
func (m *Machine) Restart() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.crashed || m.host == nil {
		m.host, m.crashed, m.unmount = m.world.Net.Host(m.IP), false, hostfs.Mount(m.Dir, m.disks)
	}
}

// BeforeSync calls fn just before the nth next sync of a file or a device. It replaces an earlier
// request, and n = 0 only cancels that. A crash cancels it too.
func (m *Machine) BeforeSync(n int, fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.syncsLeft, m.atSync = n, fn
}

// Stall delays each operation of the device at path by d. If path is m.Dir, it delays the syncs of
// the file system. Healing also releases the operations that are waiting.
func (m *Machine) Stall(path string, d time.Duration) (heal func()) {
	add := func(d time.Duration) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.stalls[path] += d
	}
	add(d)
	return func() {
		add(-d)
		m.released.Notify()
	}
}
