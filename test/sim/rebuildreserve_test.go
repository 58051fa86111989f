package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
)

func (s *site) status() *admin.Status {
	s.t.Helper()
	status, err := s.Admin.Status(within(callTimeout))
	s.must(err)
	return status
}

func TestServerOutageLeavesUsersTheirReserve(t *testing.T) {
	for _, l := range []layout{{4, 3}, {4, 2}, {3, 2}} {
		t.Run(fmt.Sprint(l), func(t *testing.T) {
			p := threeServers()
			p.Sites, p.DeviceBytes, p.OutAfter, p.Restripe = []layout{l}, l.smallDeviceBytes(), 5*time.Second, true
			simulate(t, p, func(r *run) {
				s := r.sites[0]
				total := s.status().Space.Total
				for i := range total * 70 / 100 >> 20 {
					s.put(fmt.Sprint(i), content(i, 0, 1<<20))
				}
				before := s.status()
				if warns := slices.Contains(before.Health.Failing, "rebuild-space-low"); warns != (len(s.Servers) > 3) {
					r.violated("the warnings are %q", before.Health.Warnings)
				}

				dead := s.Servers[len(s.Servers)-1]
				dead.Kill()
				s.awaitAdvice(admin.Degraded, fmt.Sprintf(`"cfs admin node drain %d". The rebuild then continues`, dead.Config.NodeID))
				time.Sleep(time.Minute)
				waiting := s.status()
				// df counts only the remaining devices now, in their layout.
				if waiting.Space.Free < total/12 || !strings.Contains(waiting.Health.Reasons[0].Text, "has reduced redundancy") {
					r.violated("%d of %d bytes are free: %q", waiting.Space.Free, total, waiting.Health.Problems)
				}

				leader, _ := s.leader()
				leader.Kill()
				leader.Start()
				time.Sleep(time.Minute)
				if after := s.status(); after.Term == waiting.Term || after.Space.Free < total/12 {
					r.violated("in term %d, %d of %d bytes are free", after.Term, after.Space.Free, total)
				}
				s.put("checkpoint", content(0, 0, int(total/20)))
				s.remove("checkpoint")

				dead.Start()
				s.awaitStatus(func(status *admin.Status) bool {
					return status.Health.State == admin.Healthy && status.Space.Free+total/20 >= before.Space.Free
				})
				s.newMount().wantContent("0", content(0, 0, 1<<20))
			})
		})
	}
}
