package perf

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
)

// roundClusters gives each round of a gateway benchmark a new cluster.
type roundClusters struct {
	binary        string
	scratch       string
	prewriteBytes int64 // of each device
	cluster       *cluster.Cluster
}

// open creates the scratch directory in dir, for rounds in which each of several engines writes
// dataBytes. flag names the option that sets that size.
func (b *roundClusters) open(binary, dir, flag string, dataBytes, engines int64) (err error) {
	// A device gets a quarter of the data, and a margin.
	b.binary, b.prewriteBytes = binary, engines*dataBytes*5/16+min(prewriteMarginBytes, dataBytes)
	if err := roomFor(flag, dir, b.prewriteBytes*fileNodes*fileDevices); err != nil {
		return err
	}
	if b.scratch, err = os.MkdirTemp(dir, "cfs-perf-"); err != nil {
		return cfs.E("create a temporary directory", cfs.KindOf(err), err)
	}
	return nil
}

// withNewCluster makes the first of a round's turns replace the cluster.
func (b *roundClusters) withNewCluster(turns []turn) []turn {
	first := turns[0].run
	turns[0].run = func(ctx context.Context) (_ Values, err error) {
		if err := b.stopCluster(); err != nil {
			return nil, err
		}
		b.cluster, err = launch(ctx, cluster.Spec{
			Dir: filepath.Join(b.scratch, "cluster"), Binary: b.binary, Nodes: fileNodes, Devices: fileDevices, Detach: true,
			DeviceSizeBytes: cluster.DefaultDeviceSizeBytes + b.prewriteBytes/deviceUnit*deviceUnit, PrewriteBytes: b.prewriteBytes,
		})
		if err != nil {
			return nil, err
		}
		return first(ctx)
	}
	return turns
}

func (b *roundClusters) stopCluster() error {
	c := b.cluster
	if b.cluster = nil; c == nil {
		return nil
	}
	return teardown(c)
}

func (b *roundClusters) close() error {
	if err := b.stopCluster(); err != nil {
		return err // Something may still be mounted below the directory.
	}
	return os.RemoveAll(b.scratch)
}

// startPeer starts another project's server on a mount, and waits until it is ready. It returns a
// function that kills the server and unmounts.
func startPeer(ctx context.Context, cmd *exec.Cmd, m *cluster.Mount, ready func() bool) (stop func() error, _ error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	running, exited := context.WithTimeout(ctx, stateTimeout)
	done := make(chan struct{})
	go func() {
		_ = cmd.Wait() // The log has the reason.
		exited()
		close(done)
	}()
	stop = func() error {
		_ = cmd.Process.Kill() // It fails if the process has exited.
		<-done
		return m.Unmount(context.WithoutCancel(ctx))
	}
	for !ready() {
		select {
		case <-running.Done():
			return nil, errors.Join(cfs.Errorf("", cfs.Unavailable, "it did not become ready"), stop())
		case <-time.After(20 * time.Millisecond):
		}
	}
	return stop, nil
}

// addPeakMemory adds the peak resident memory of some processes to v.
func addPeakMemory(v Values, pids []int) error {
	for _, pid := range pids {
		peak, err := peakMemory(pid)
		if err != nil {
			return err
		}
		v[ServerMemory] += float64(peak)
	}
	return nil
}
