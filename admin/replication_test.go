package admin

import (
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestServersMustAgreeOnTheirSite(t *testing.T) {
	servers := func(sites ...string) (all []conn.Inspection) {
		for i, site := range sites {
			all = append(all, conn.Inspection{Node: cfs.Node{ID: cfs.NodeID(i + 1)}, Reply: &wirepb.InspectReply{Site: site}})
		}
		return all
	}
	if site, err := agreedFlag(servers("", "east", "", "east"), "--site-id", (*wirepb.InspectReply).GetSite); site != "east" || err != nil {
		t.Errorf("got %q, %v", site, err)
	}
	var h Health
	h.checkReplication(&survey{servers: servers("", "east", "west"), replication: &ReplicationStatus{State: ReplicationStreaming}})
	if want := `the servers disagree on --site-id: node 2 has "east", and node 3 has "west"`; !slices.Equal(h.Warnings, []string{want}) {
		t.Errorf("got the warnings %q, want %q", h.Warnings, want)
	}
}

func TestIgnoredPolicyModeIsAnError(t *testing.T) {
	for _, tc := range []struct {
		reply string
		share bool
		want  cfs.Kind
		text  string
	}{
		{"shared", true, cfs.KindOK, ""},
		{"separate", false, cfs.KindOK, ""},
		{"", true, cfs.Unsupported, "upgrade every server"},
		{"", false, cfs.Unsupported, "upgrade every server"},
		{"separate", true, cfs.Conflict, "still separate"},
	} {
		err := newReplicationStatus(&wirepb.ReplicationStatus{Policies: tc.reply}).checkPolicyMode(tc.share)
		if cfs.KindOf(err) != tc.want || err != nil && !strings.Contains(err.Error(), tc.text) {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}
