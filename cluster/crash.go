package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Crash kills a node, starts it again after the downtime, and returns when the cluster is usable.
//
// Unlike Kill and Restart, it is safe while the caller has files open on a mount that needs this
// node. A child process flushes those files when it executes its program, which waits for the
// cluster. So Crash starts the child before the kill, and a gate file holds it back.
func (c *Cluster) Crash(ctx context.Context, nodeID int, downtime time.Duration) error {
	n, err := c.node(nodeID)
	if err != nil {
		return err
	}
	op := fmt.Sprintf("crash node %d", nodeID)
	gate := filepath.Join(c.Dir(), fmt.Sprintf("node-%d.gate", nodeID))
	if err := os.WriteFile(gate, nil, 0o600); err != nil {
		return cfs.E(op, cfs.KindOf(err), err)
	}
	p, err := c.spawnNode(n, "sh", "-c", `while [ -e "$0" ]; do sleep 0.02; done; exec "$@"`, gate)
	if err != nil {
		return errors.Join(err, os.Remove(gate))
	}
	if err := c.Kill(nodeID); err != nil {
		p.kill()
		return errors.Join(err, os.Remove(gate))
	}
	time.Sleep(downtime)
	if err := os.Remove(gate); err != nil {
		p.kill()
		return cfs.E(op, cfs.KindOf(err), err)
	}
	if err := c.nodeStarted(n, p); err != nil {
		return err
	}
	return c.WaitUsable(ctx)
}
