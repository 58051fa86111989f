package node

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// A voter that the map does not name yet finds the leader when the only one that the map names is gone.
func TestLeaderIsLookedForAtHome(t *testing.T) {
	l := newLeader(nil, []string{"a", "b", "c"}, "c")
	l.setServers(askedFor([]string{"a"}, "c", true))
	if l.Failover("a", cfs.Unavailable); l.believed() != "c" {
		t.Errorf("after a it asks %s", l.believed())
	}
	for _, x := range []struct {
		voters  []string
		replica bool
	}{{[]string{"a", "c"}, true}, {[]string{"a"}, false}} {
		if got := askedFor(x.voters, "c", x.replica); !slices.Equal(got, x.voters) {
			t.Errorf("%+v: it asks %v", x, got)
		}
	}
}
