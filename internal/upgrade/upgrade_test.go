package upgrade

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestPlan(t *testing.T) {
	upTo := func(id cfs.NodeID, level cfs.Level) Server {
		return Server{ID: id, Version: "v", Levels: cfs.LevelRange{Min: 1, Max: level}}
	}
	down := Server{ID: 3, Err: cfs.Timeout}
	for _, c := range []struct {
		name            string
		current, target cfs.Level
		servers         []Server
		blockers        []string
	}{
		{"ready", 1, 3, []Server{upTo(1, 3), upTo(2, 3)}, nil},
		{"nothing to do", 2, 2, []Server{upTo(1, 2), down}, nil},
		{"no partial step", 1, 3, []Server{upTo(1, 3), upTo(2, 2), down}, []string{
			"node 2 runs version v, which does not support level 3: upgrade it",
			"node 3 is unreachable: start it, or remove it from the cluster",
		}},
	} {
		if target, blockers := Plan(c.current, c.servers); target != c.target || !slices.Equal(blockers, c.blockers) {
			t.Errorf("%s: got level %d, %q; want %d, %q", c.name, target, blockers, c.target, c.blockers)
		}
	}
}
