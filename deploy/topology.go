package deploy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/reconcile"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

// topologyTag holds the digest of the topology with which a cluster was created.
const topologyTag = "topology"

func loadTopology(cfg Config) (*topology.Topology, error) {
	if cfg.TopologyFile != "" {
		return topology.Load(cfg.TopologyFile)
	}
	return topology.Phase(cmp.Or(cfg.Phase, DefaultPhase))
}

func digest(t *topology.Topology) string { return fmt.Sprintf("%x", sha256.Sum256(t.JSON())) }

// checkTopology fails if the cluster exists with other hosts. A supervisor with the wrong topology
// would renumber servers and abandon instances.
func (c *Cluster) checkTopology(ctx context.Context) error {
	tags, err := c.op.Provider.Tags(ctx)
	if err != nil && cfs.KindOf(err) != cfs.NotFound {
		return err
	}
	standard, err := topology.Phase(DefaultPhase) // of a cluster without the tag
	if err != nil || len(tags) == 0 || cmp.Or(tags[topologyTag], digest(standard)) == digest(c.op.Topology) {
		return err
	}
	return cfs.Errorf("", cfs.Invalid, `the cluster has another topology: give the same --topology as at its creation, or run "cfs-dev down --all" first`)
}

// publishTopology records the topology, and makes cfs-dev on the orchestrator use this cluster.
func (c *Cluster) publishTopology(ctx context.Context, orchestrator provider.Host) error {
	if err := c.op.Provider.SetTags(ctx, map[string]string{topologyTag: digest(c.op.Topology)}); err != nil {
		return err
	}
	if err := provider.WriteFile(ctx, orchestrator, reconcile.TopologyFile, c.op.Topology.JSON()); err != nil {
		return err
	}
	return reconcile.WriteSettings(ctx, orchestrator, append(c.op.Provider.WatchArgs(), "--topology", reconcile.TopologyFile))
}
