package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// socketAdmin returns an administrator on a server's unix socket.
func (s *site) socketAdmin(v *testcluster.Server) *admin.Client {
	a, err := admin.New(admin.Config{Servers: []string{v.Socket()}, Network: v.Network(), TLS: s.AdminHost.TLS, Timeout: 2 * time.Second})
	s.must(err)
	s.t.Cleanup(func() { s.must(a.Close()) })
	return a
}

// A voter that was down while another was replaced does not know the new one. The two must still
// elect a leader.
func TestVoterElectsWhoJoinedMeanwhile(t *testing.T) {
	p := threeServers()
	p.TLS = true
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		third := s.socketAdmin(s.Servers[2])
		testkit.Eventually(r.t, "node 3 knows the CA", func() bool {
			status, err := third.Status(ctx)
			r.must(err)
			return strings.Contains(status.Security, "CA fingerprint")
		})
		for range 3 { // Later entries record that the CA is committed.
			_, err := s.Admin.CreateToken(ctx, cfs.RoleClient, time.Hour)
			r.must(err)
		}
		s.Servers[2].Kill()
		joiner, err := s.Join(ctx)
		r.must(err)
		s.awaitStatus(func(status *admin.Status) bool {
			return len(status.Nodes) == 4 && status.Nodes[3].State == cfs.StateUp.String() && !status.Nodes[3].Voter
		})
		_, err = s.Admin.ReplaceVoter(ctx, 1, 4, admin.Options{Wait: true})
		r.must(err)

		s.Servers[1].Kill()
		fourth := s.socketAdmin(joiner)
		commits := func() bool {
			_, err := fourth.CreateToken(ctx, cfs.RoleClient, time.Hour)
			return err == nil
		}
		testkit.Eventually(r.t, "node 4 has no quorum", func() bool { return !commits() })
		s.Servers[2].Start()
		testkit.Eventually(r.t, "nodes 3 and 4 have a leader", commits)
	})
}
