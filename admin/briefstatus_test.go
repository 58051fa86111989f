package admin

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/admin/internal/conn"
)

// CheckBriefRequests fails unless the brief state and map agree with the whole state, and lack its
// large parts.
func CheckBriefRequests(t *testing.T, c *Client) {
	fetch := func(s *conn.State, err error) *conn.State {
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	whole, brief := fetch(c.conn().State(t.Context())), fetch(c.conn().BriefState(t.Context()))
	if m := brief.Map; len(whole.Map.Groups) == 0 || len(m.Groups)+len(m.Devices) > 0 || brief.Reply.Statfs != nil ||
		!brief.FromLeader || !slices.Equal(m.Nodes, whole.Map.Nodes) {
		t.Errorf("brief status %v", brief.Reply)
	}
	for range 2 { // The second names a known version.
		m, err := c.conn().BriefMap(t.Context())
		if err != nil || m.Level != whole.Map.Level || m.Settings != whole.Map.Settings || !slices.Equal(m.Nodes, whole.Map.Nodes) {
			t.Errorf("brief map %+v, error %v", m, err)
		}
	}
}
