package linear

import (
	"slices"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/nemesis"
	"github.com/claudefs/claudefs/test/internal/clusterfault"
)

// faultMixes returns the sets of faults by name.
func faultMixes(c *cluster.Cluster) map[string][]nemesis.Fault {
	nodes, leader := clusterfault.Random(c), clusterfault.Leader(c)
	// This pause outlasts an election. The old leader then briefly acts as if it still led.
	depose := leader.Pause()
	depose.Length = nemesis.Range{Min: 2500 * time.Millisecond, Max: 3500 * time.Millisecond}
	mixes := map[string][]nemesis.Fault{
		"none":      nil,
		"partition": {nodes.Partition(), nodes.OneWay(), nodes.Bridge(), nodes.Isolate()},
		"pause":     {nodes.Pause()},
		"kill":      {nodes.Kill()},
		"clock":     {nodes.ClockJump()},
		"disk":      {nodes.SlowDisk()},
		"leader":    {leader.Partition(), depose}, // exposes stale reads
		"busy":      {leader.KillBusy()},          // exposes commands that take effect twice
	}
	mixes["mixed"] = slices.Concat(mixes["partition"], mixes["pause"], mixes["kill"], mixes["clock"], mixes["disk"])
	return mixes
}
