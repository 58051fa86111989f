package perf

import (
	"context"

	"github.com/claudefs/claudefs/internal/scrape"
)

// The layers of a cluster, as its processes' histograms tell them apart.
const (
	layerMount     = "fuse and client"
	layerClient    = "client and wire"
	layerWire      = "wire"
	layerStore     = "store"
	layerRaft      = "raft: apply"
	layerQueue     = "raft: queue"
	layerReplicate = "raft: replicate and sync"
)

// layerWithin names, for each layer whose time includes that of others, those others.
var layerWithin = map[string][]string{
	layerMount:  {layerWire},
	layerWire:   {layerStore, layerRaft},
	layerClient: {layerRaft},
	layerRaft:   {layerQueue, layerReplicate},
}

// stageSum is a sum of a histogram's seconds, by layer.
type stageSum struct {
	layer, name string
	labels      []string // the series that count; empty for all
}

var (
	mountSums = []stageSum{
		{layerMount, "claudefs_fuse_request_seconds_sum", nil},
		// Not those that wait for something to happen.
		{layerWire, "claudefs_wire_seconds_sum", []string{
			`op="put_shard",side="client"`, `op="get_shard",side="client"`, `op="command",side="client"`, `op="query",side="client"`}},
	}
	serverSums = []stageSum{
		{layerStore, "claudefs_store_latency_seconds_sum", nil},
		{layerRaft, "claudefs_raft_commit_seconds_sum", nil},
		{layerQueue, "claudefs_raft_stage_seconds_sum", []string{`stage="queue"`}},
		{layerReplicate, "claudefs_raft_stage_seconds_sum", []string{`stage="replicate"`}},
	}
)

// add adds what a process says on /metrics. One that does not answer says nothing: a bench
// may have killed it.
func (s spending) add(ctx context.Context, addr, identityDir string, sums []stageSum) {
	samples, err := scrape.Read(ctx, addr, identityDir)
	if err != nil {
		return
	}
	if s[LayerTime] == nil {
		s[LayerTime] = map[string]float64{}
	}
	for _, sum := range sums {
		labels := sum.labels
		if labels == nil {
			labels = []string{""}
		}
		for _, label := range labels {
			if v, err := scrape.Sum(samples, sum.name, label); err == nil {
				s[LayerTime][sum.layer] += v
			}
		}
	}
}

// layers are those of a mount and its servers.
func (c *mountedCluster) layers(ctx context.Context) (spending, error) {
	s := spending{}
	s.add(ctx, c.mount.Metrics, "", mountSums)
	for _, addr := range c.MetricsAddrs()[:c.Nodes()] {
		s.add(ctx, addr, "", serverSums)
	}
	return s, nil
}

// layers are those of the servers; what clients wait for besides, they count themselves.
func (v *voterSet) layers(ctx context.Context) spending {
	s := spending{}
	for i, addr := range v.MetricsAddrs() {
		s.add(ctx, addr, v.identityDir(i), serverSums[1:])
	}
	return s
}
