// Package upgrade decides whether a cluster can move to a higher feature level. The leader uses it
// to finish an upgrade, and cfs admin uses it to explain what the upgrade is waiting for.
package upgrade

import (
	"fmt"

	"github.com/claudefs/claudefs/cfs"
)

// Server is the result of asking one server for its version.
type Server struct {
	ID      cfs.NodeID
	Version string
	Levels  cfs.LevelRange
	Err     error // set if the server did not respond
}

// Plan returns the highest level that any server supports, and one line for each server that keeps
// the cluster from moving there. The target is never below the current level.
func Plan(current cfs.Level, servers []Server) (target cfs.Level, blockers []string) {
	target = current
	for _, s := range servers {
		target = max(target, s.Levels.Max)
	}
	if target == current {
		return target, nil
	}
	for _, s := range servers {
		switch {
		case s.Err != nil:
			blockers = append(blockers, fmt.Sprintf("node %d is unreachable: start it, or remove it from the cluster", s.ID))
		case !s.Levels.Contains(target):
			blockers = append(blockers, fmt.Sprintf("node %d runs version %s, which does not support level %d: upgrade it", s.ID, s.Version, target))
		}
	}
	return target, blockers
}
