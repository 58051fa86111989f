package perf

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// idleWindow is long enough for CPU times that advance in ticks of 10 ms.
	idleWindow = 500 * time.Millisecond
	// baselineWindows is the number of windows that are observed before the first workload.
	baselineWindows = 4
	// An idle machine exceeds its quietest window by at most these margins.
	idleCores     = 0.15
	idleDiskBytes = 2e6 // per second
	// idleGrowth is how far the CPU time of idle daemons may grow besides. It is mostly that of
	// their heartbeats, whose cost in a virtual machine changes with the load of the host.
	idleGrowth = 1.5
)

// hostCounters are totals of the whole machine since it booted.
type hostCounters struct {
	cpuSeconds   float64
	readBytes    float64 // from all disks
	writtenBytes float64
}

// readHostCounters reads the counters from the proc file system at dir.
func readHostCounters(dir string) (c hostCounters, _ error) {
	proc, err := procfs.NewFS(dir)
	if err != nil {
		return c, err
	}
	stat, err := proc.Stat()
	if err != nil {
		return c, err
	}
	cpu := stat.CPUTotal
	c.cpuSeconds = cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ
	vmstat, err := os.ReadFile(filepath.Join(dir, "vmstat"))
	if err != nil {
		return c, err
	}
	// Despite their names, these count KiB, and include direct I/O.
	for name, total := range map[string]*float64{"pgpgin": &c.readBytes, "pgpgout": &c.writtenBytes} {
		_, rest, _ := strings.Cut("\n"+string(vmstat), "\n"+name+" ")
		text, _, _ := strings.Cut(rest, "\n")
		kib, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return c, fmt.Errorf("%s/vmstat has no valid %s", dir, name)
		}
		*total = float64(kib) * 1024
	}
	return c, nil
}

// hostLoad is the activity of the machine in one window.
type hostLoad struct {
	cores     float64
	diskBytes float64 // per second
}

// peerHost is the machine that the compared file systems share. It knows none of them, so it
// detects their background work by the load of the CPUs and the disks.
type peerHost struct {
	counters func() (hostCounters, error)
	// syncAll and dropAll affect every file system of the machine. They are nil unless the user has
	// allowed that.
	syncAll func()
	dropAll func() error

	// baseline is the lowest load so far. Other users' steady work is part of it, so it delays
	// no workload.
	baseline *hostLoad
}

// newPeerHost returns the machine whose proc file system is at dir. If exclusive is set, it fails
// unless the caller may drop the machine's caches.
func newPeerHost(dir string, exclusive bool) (*peerHost, error) {
	h := &peerHost{counters: func() (hostCounters, error) { return readHostCounters(dir) }}
	if !exclusive {
		return h, nil
	}
	control := func(command string) error {
		f, err := os.OpenFile(filepath.Join(dir, "sys/vm/drop_caches"), os.O_WRONLY, 0)
		if err != nil {
			return cfs.Errorf("--drop-caches", cfs.KindOf(err), "requires root and a writable /proc/sys: %w", err)
		}
		if command != "" {
			_, err = f.WriteString(command)
		}
		return errors.Join(err, f.Close())
	}
	h.syncAll = unix.Sync
	h.dropAll = func() error { return control("3") } // pages, directory entries and inodes
	return h, control("")
}

// dropCaches empties the kernel's caches, if that is allowed.
func (h *peerHost) dropCaches() error {
	if h.dropAll == nil {
		return nil
	}
	h.syncAll() // The kernel keeps dirty pages.
	return h.dropAll()
}

// observe waits for one window, and reports whether the machine was idle in it.
func (h *peerHost) observe(ctx context.Context) (idle bool, _ error) {
	start := time.Now()
	before, err := h.counters()
	if err != nil {
		return false, err
	}
	if err := pause(ctx, idleWindow); err != nil {
		return false, err
	}
	after, err := h.counters()
	if err != nil {
		return false, err
	}
	seconds := time.Since(start).Seconds()
	load := hostLoad{
		cores:     (after.cpuSeconds - before.cpuSeconds) / seconds,
		diskBytes: (after.readBytes + after.writtenBytes - before.readBytes - before.writtenBytes) / seconds,
	}
	if h.baseline == nil {
		h.baseline = &load
	}
	h.baseline = &hostLoad{min(h.baseline.cores, load.cores), min(h.baseline.diskBytes, load.diskBytes)}
	return load.cores <= h.baseline.cores*idleGrowth+idleCores && load.diskBytes <= h.baseline.diskBytes+idleDiskBytes, nil
}

// measureBaseline observes the machine before any workload has left background work.
func (h *peerHost) measureBaseline(ctx context.Context) (err error) {
	for i := 0; i < baselineWindows && err == nil; i++ {
		_, err = h.observe(ctx)
	}
	return err
}

// awaitIdle waits for an idle window, and reports whether there was one within the limit.
func (h *peerHost) awaitIdle(ctx context.Context, limit time.Duration) (idle bool, err error) {
	for deadline := time.Now().Add(limit); !idle && err == nil && time.Now().Before(deadline); {
		idle, err = h.observe(ctx)
	}
	return idle, err
}
