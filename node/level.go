package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
)

// leveledStateVersion is the version of a node.json that has a feature level. Release 641886e
// ignores unknown fields, so the version is what stops it from opening such a directory.
const leveledStateVersion = 2

// enterLevel records the cluster's feature level in node.json, which prevents a rollback to a build
// that does not support it. It must succeed before the node stores anything at that level.
func (d *dataDir) enterLevel(level cfs.Level) error {
	if err := level.CheckSupported(); err != nil {
		return err
	}
	return d.changeOrUndo(func(s *state) bool {
		if level <= s.level() {
			return false
		}
		s.Version, s.Level = leveledStateVersion, level
		return true
	})
}

// level returns the highest feature level that the node has seen.
func (s *state) level() cfs.Level { return max(cfs.LevelBase, s.Level) }

// registerLevel exports the feature level as this node knows it.
func (d *dataDir) registerLevel(reg prometheus.Registerer) {
	reg.MustRegister(prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "claudefs_feature_level", Help: "Feature level of the cluster."},
		func() float64 { return float64(d.level()) }))
}

// level is like state.level, and safe for concurrent use.
func (d *dataDir) level() cfs.Level {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state.level()
}
