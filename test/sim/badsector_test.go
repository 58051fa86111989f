package sim

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// damageText flips a bit in one copy of a text on the server's devices, and reports whether it
// found one.
func damageText(v *testcluster.Server, text []byte) bool {
	for _, path := range v.Config.Devices {
		disk := v.Machine.Device(path)
		if at := bytes.Index(disk.Image(), text); at >= 0 {
			disk.FlipBit(int64(at+len(text)/2), 0)
			return true
		}
	}
	return false
}

func TestDeadServerAndBadSectorLoseANamedFile(t *testing.T) {
	p := threeServers()
	p.Sites, p.DeviceBytes, p.OutAfter, p.Restripe = []layout{{3, 2}}, 64<<20, 5*time.Second, true
	simulate(t, p, func(r *run) {
		s, victim := r.sites[0], bytes.Repeat([]byte("payload\n"), 4<<20/8)
		s.put("victim", victim)
		for i := range uint64(4) {
			s.put(fmt.Sprint(i), content(i, 0, 2<<20))
		}
		if !damageText(s.Servers[0], victim[:32<<10]) {
			r.violated("the server has no data shard of the file")
		}

		// The rebuild finds the damage, and rewrites the other files on the two remaining servers.
		dead := s.Servers[2]
		dead.Kill()
		s.awaitAdvice(admin.Critical, "cfs admin lost")
		s.awaitStatus(func(status *admin.Status) bool {
			var left uint64
			for _, g := range status.Groups {
				if g.Geometry == "4+2" {
					left += g.Stripes
				}
			}
			return left == 1
		})
		if lost := s.lostFiles(); len(lost) != 1 || lost[0].Paths[0] != "/victim" {
			r.violated("the lost files are %+v", lost)
		}

		dead.Start()
		s.awaitHealthy()
		if lost := s.lostFiles(); len(lost) > 0 {
			r.violated("after the server's return, the lost files are %+v", lost)
		}
		s.newMount().wantContent("victim", victim)
	})
}
