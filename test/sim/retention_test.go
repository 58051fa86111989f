package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

// waitsForBackups reports whether the status names backups as the reason for stalled work.
func waitsForBackups(status *admin.Status) bool {
	return strings.Contains(fmt.Sprint(status.Health.Problems, status.Health.Warnings), "backups")
}

// A backup retains every stripe that a key rotation rewrites, and both copies do not fit.
func TestRestriperPausesBeforeBackupFillsTheCluster(t *testing.T) {
	p := threeServers()
	p.Encrypt, p.Restripe, p.DeviceBytes = true, true, p.Sites[0].smallDeviceBytes()
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		s.put("file", content(1, 0, int(s.awaitHealthy().Space.Free*3/5)))
		r.must(s.backUp(ctx, r.rng))
		_, err := s.Admin.RotateKey(ctx, admin.Options{})
		r.must(err)
		s.awaitStatus(waitsForBackups)
		time.Sleep(5 * time.Second)
		r.must(probe(s.steady[0], s.steady[1]))
		s.removeBackups(ctx)
		_, err = s.Admin.WaitForRotation(ctx, nil)
		r.must(err)
	})
}

// A rotation that begins in the last eighth takes a quarter of the free space, also across an
// election.
func TestRotationLeavesThreeQuartersOfScarceSpace(t *testing.T) {
	p := threeServers()
	p.Encrypt, p.Restripe, p.DeviceBytes = true, true, 2*p.Sites[0].smallDeviceBytes()
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		free := func() uint64 {
			status, err := s.Admin.Status(ctx)
			r.must(err)
			return status.Space.Free
		}
		s.put("file", content(1, 0, int(s.awaitHealthy().Space.Free/100*88)))
		r.must(s.backUp(ctx, r.rng))
		before := free()
		r.must(errorOf(s.Admin.RotateKey(ctx, admin.Options{})))
		time.Sleep(30 * time.Second)
		leader, _ := s.leader()
		r.must(leader.Stop())
		leader.Start()
		time.Sleep(time.Minute)
		s.awaitStatus(waitsForBackups)
		// The last copy may cross the limit.
		if after := free(); after > before/4*3 || after+uint64(cfs.Geo4p2.MaxData()) < before/4*3 {
			r.violated("the rotation left %d of %d free bytes, want three quarters", after, before)
		}
		r.must(probe(s.steady[0], s.steady[1]))
	})
}

// The remaining devices are too few for the stripes that the backup retains.
func TestDrainReportsThatItWaitsForBackups(t *testing.T) {
	p := threeServers()
	p.Sites, p.Restripe = []layout{{1, 3}}, true
	simulate(t, p, func(r *run) {
		s, ctx := r.sites[0], within(settleTimeout)
		s.put("file", content(1, 0, 1<<20))
		r.must(s.backUp(ctx, r.rng))
		_, err := s.Admin.RemoveDevice(ctx, firstDevice(s.Servers[0]), admin.Options{Force: true})
		r.must(err)
		s.awaitStatus(waitsForBackups)
		s.removeBackups(ctx)
		s.awaitHealthy()
	})
}

func TestSnapshotsDoNotStayAsThreeCopies(t *testing.T) {
	p := threeServers()
	p.Restripe = true
	simulate(t, p, func(r *run) {
		s, ctx, data := r.sites[0], within(settleTimeout), content(1, 0, 3<<20)
		r.must(s.Admin.SetRedundancy(ctx, "two-devices"))
		time.Sleep(noticeTime)
		s.put("small", data[:cfs.SmallStripe])
		s.put("kept", data)
		s.put("deleted", data)
		r.succeeds(s.Admin.CreateSnapshot(ctx, "/", "first"))
		s.remove("deleted")
		wantCopies := func(want uint64) {
			if n, _ := s.stripes("1+2"); n != want {
				r.violated("%d stripes have three copies, want %d", n, want)
			}
		}
		wantCopies(7)
		r.must(s.Admin.SetRedundancy(ctx, "node"))
		time.Sleep(2 * noticeTime)
		wantCopies(1)
		if n, _ := s.stripes("4+2"); n != 6 {
			r.violated("%d stripes are wide, want 6", n)
		}
		s.steady[1].wantContent("kept", data)
		s.checkConsistency()
	})
}
