package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// delaySeen is the time that a server needs to notice a fault. It checks every 20 ms.
const delaySeen = 200 * time.Millisecond

// CanMount returns cfs.Unsupported if this process may not start and mount a cluster.
func CanMount() error {
	if os.Geteuid() != 0 {
		return cfs.Errorf("start a cluster", cfs.Unsupported, "mounting requires root")
	}
	return nil
}

// mountedCluster is a local cluster with a mount, for benchmarks of files.
type mountedCluster struct {
	*cluster.Cluster
	mount    *cluster.Mount
	uncached *cluster.Mount // has no stripe cache; nil until it is needed
}

// startCluster starts and mounts a cluster in dir. If it fails, nothing is left behind.
func startCluster(ctx context.Context, program, dir string, nodes, devices int, deviceBytes int64) (*mountedCluster, error) {
	c, err := benchutil.Launch(ctx, cluster.Spec{
		Dir: dir, Binary: program, Nodes: nodes, Devices: devices,
		DeviceSizeBytes: deviceBytes, PrewriteBytes: deviceBytes, Faults: true,
		// With a session of its own, each process is scheduled as a separate group, like a service.
		Detach: true,
	})
	if err != nil {
		return nil, err
	}
	m, err := c.Mount(ctx, "mnt")
	if err != nil {
		return nil, errors.Join(err, c.Destroy())
	}
	return &mountedCluster{Cluster: c, mount: m}, nil
}

func (c *mountedCluster) close() error { return benchutil.Teardown(c.Cluster) }

// server returns the address of node 1.
func (c *mountedCluster) server() string { return c.Addrs()[0] }

// uncachedPath translates a path to a second mount, on which every small read goes to the servers.
func (c *mountedCluster) uncachedPath(ctx context.Context, path string) (string, error) {
	rel, err := filepath.Rel(c.mount.Point, path)
	if err != nil {
		return "", cfs.E("find "+path, cfs.Invalid, err)
	}
	if c.uncached == nil {
		if c.uncached, err = c.Mount(ctx, "uncached", "--read-memory", "0"); err != nil {
			return "", err
		}
	}
	return filepath.Join(c.uncached.Point, rel), nil
}

// kill kills a node and returns when the cluster has noticed.
func (c *mountedCluster) kill(ctx context.Context, node int) error {
	if err := c.Kill(node); err != nil {
		return err
	}
	return c.WaitUsable(ctx)
}

// follower returns a node that is not the leader.
func (c *mountedCluster) follower(ctx context.Context) (int, error) {
	leader, err := c.WaitLeader(ctx)
	return leader%c.Nodes() + 1, err
}

// delayReads makes a node delay every shard read by d. A d of 0 ends the fault.
func (c *mountedCluster) delayReads(ctx context.Context, node int, d time.Duration) error {
	if err := c.Fault(node, cluster.FaultSlowReads, d); err != nil {
		return err
	}
	return pause(ctx, delaySeen)
}

// shardReads returns the number of shard reads that a node has served.
func (c *mountedCluster) shardReads(ctx context.Context, node int) (float64, error) {
	return counter(ctx, c.MetricsAddrs()[node-1], "claudefs_store_requests_total", `op="get"`)
}

// mountCounter returns a metric of the mount's client.
func (c *mountedCluster) mountCounter(ctx context.Context, name string) (float64, error) {
	return counter(ctx, c.mount.Metrics, "claudefs_client_"+name, "")
}
