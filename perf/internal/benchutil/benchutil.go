// Package benchutil holds the helpers that perf and gatewaybench share: test data, workers,
// temporary clusters and the resource usage of processes.
package benchutil

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// TeardownGrace limits the orderly shutdown of a cluster that is about to be deleted.
const TeardownGrace = 10 * time.Second

// Fill fills the whole 8-byte words of p with incompressible data.
func Fill(p []byte, seed uint64) {
	for rng := rand.NewPCG(seed, 0); len(p) >= 8; p = p[8:] {
		binary.LittleEndian.PutUint64(p, rng.Uint64())
	}
}

// Parallel runs n workers. If one fails, it sets stop for the others and returns an error.
func Parallel(n int, work func(worker int, stop *atomic.Bool) error) error {
	var stop atomic.Bool
	var wg sync.WaitGroup
	errs := make([]error, n)
	for w := range n {
		wg.Go(func() {
			if errs[w] = work(w, &stop); errs[w] != nil {
				stop.Store(true)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// CheckSpace returns an error that names flag if dir has less than size bytes free.
func CheckSpace(flag, dir string, size int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return cfs.E("stat "+dir, cfs.KindOf(err), err)
	}
	if free := int64(st.Bavail) * st.Bsize; size > free {
		return cfs.Errorf(flag, cfs.NoSpace, "needs %s in %s, but only %s is free", units.Bytes(size>>20<<20), dir, units.Bytes(free>>20<<20))
	}
	return nil
}

// TempDir creates a scratch directory in parent, and returns its absolute path.
func TempDir(parent string) (string, error) {
	dir, err := os.MkdirTemp(parent, "cfs-perf-")
	if err != nil {
		return "", cfs.E("create a temporary directory", cfs.KindOf(err), err)
	}
	return filepath.Abs(dir)
}

// Launch starts a cluster for a benchmark. If it fails, nothing is left behind.
func Launch(ctx context.Context, spec cluster.Spec) (*cluster.Cluster, error) {
	if _, err := exec.LookPath(spec.Binary); cfs.KindOf(err) == cfs.NotFound || errors.Is(err, exec.ErrNotFound) {
		return nil, cfs.Errorf("start a cluster", cfs.NotFound, "%s not found: run make build, or set --cfs", spec.Binary)
	}
	return cluster.Start(ctx, spec)
}

// Teardown stops a cluster and deletes its files.
func Teardown(c *cluster.Cluster) error {
	ctx, cancel := context.WithTimeout(context.Background(), TeardownGrace)
	defer cancel()
	_ = c.Stop(ctx) // Destroy kills whatever remains, and the data is not needed.
	return c.Destroy()
}

// CPUTime returns the total user and system CPU time of some processes. It fails if one has exited,
// even if it has not been reaped.
func CPUTime(pids ...int) (sum time.Duration, _ error) {
	for _, pid := range pids {
		op := fmt.Sprintf("read the CPU time of process %d", pid)
		proc, err := procfs.NewProc(pid)
		if err != nil {
			return 0, cfs.E(op, cfs.KindOf(err), err)
		}
		stat, err := proc.Stat()
		if err != nil {
			return 0, cfs.E(op, cfs.KindOf(err), err)
		}
		if stat.State == "Z" {
			return 0, cfs.Errorf(op, cfs.Unavailable, "the process has exited")
		}
		// The times in /proc have a resolution of 10 ms, so use clock_getcpuclockid(3).
		const sched = 2 // CPUCLOCK_SCHED
		var ts unix.Timespec
		if err := unix.ClockGettime(int32(^pid<<3|sched), &ts); err != nil {
			return 0, cfs.E(op, cfs.Unavailable, err)
		}
		sum += time.Duration(ts.Nano())
	}
	return sum, nil
}

// PeakMemory returns the largest resident set size that a process has had, in bytes.
func PeakMemory(pid int) (int64, error) {
	var status procfs.ProcStatus
	proc, err := procfs.NewProc(pid)
	if err == nil {
		status, err = proc.NewStatus()
	}
	if err != nil {
		return 0, cfs.E(fmt.Sprintf("read the memory usage of process %d", pid), cfs.KindOf(err), err)
	}
	return int64(status.VmHWM), nil
}

// RequestTimeout limits one request to a server.
const RequestTimeout = 5 * time.Second

// WithConn calls fn with a new connection to a server.
func WithConn(ctx context.Context, addr string, fn func(ctx context.Context, conn *wire.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	conn, err := wire.Dial(ctx, addr, wire.DialConfig{Hello: wire.Identity{Name: "cfs-perf"}})
	if err != nil {
		return err
	}
	return errors.Join(fn(ctx, conn), conn.Close())
}

// Status returns a server's view of the cluster.
func Status(ctx context.Context, addr string) (*wirepb.StatusReply, error) {
	reply := &wirepb.StatusReply{}
	return reply, WithConn(ctx, addr, func(ctx context.Context, conn *wire.Conn) error {
		_, err := conn.Call(ctx, wire.OpStatus, &wirepb.Empty{}, nil, reply, nil)
		return err
	})
}

// Usage is the space in use on all devices of a cluster.
type Usage struct{ OccupiedBytes, LiveBytes, Records uint64 }

// DeviceUsage queries every server in the cluster of the server at addr.
func DeviceUsage(ctx context.Context, addr string) (sum Usage, _ error) {
	status, err := Status(ctx, addr)
	if err != nil {
		return sum, err
	}
	for _, node := range status.GetMap().GetNodes() {
		reply := &wirepb.InspectReply{}
		err := WithConn(ctx, node.Addr, func(ctx context.Context, conn *wire.Conn) error {
			_, err := conn.Call(ctx, wire.OpInspect, &wirepb.Empty{}, nil, reply, nil)
			return err
		})
		if err != nil {
			return sum, err
		}
		for _, d := range reply.Devices {
			sum.OccupiedBytes += d.OccupiedBytes
			sum.LiveBytes += d.LiveBytes
			sum.Records += d.Records
		}
	}
	return sum, nil
}
