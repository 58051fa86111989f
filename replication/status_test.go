package replication

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestRestoredSiteAdvisesForceOnlyForALostPeer(t *testing.T) {
	s := &wirepb.ReplicationStatus{Site: "east", Peer: "west", Restored: true}
	situation{settings: &settings{}}.describeCondition(s)
	if !strings.Contains(s.NextStep, `only if west is lost, run "cfs admin replication promote --force"`) {
		t.Errorf("the next step is %q", s.NextStep)
	}
}
