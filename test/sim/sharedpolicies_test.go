package sim

import (
	"context"
	"fmt"
	"path"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

func TestNewPairSharesPolicies(t *testing.T) {
	withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
		a.wantMode(admin.PoliciesShared)
		a.makeDirs("/own", "/shared", "/other")
		a.putAt("/shared/data", 100)
		a.limit("/other", cfs.Quota{Bytes: mib, Inodes: 50})
		a.limitOwner("/", cfs.OwnerGroup, 7, 3*mib)
		a.limitOwner("/other", cfs.OwnerUser, cfs.DefaultOwner, mib/4)
		scratch := admin.VolumeSpec{Quota: bytesLimit(2 * mib), Scratch: true, InheritsQuotas: true}
		a.succeeds(a.Admin.CreateVolumeWith(ctx, "/scratch", scratch, admin.Options{Wait: true}))
		team := grantOf("team", "/own", "/shared")
		team.Limit = admin.RateLimit{Ops: 5000, Bytes: 64 * mib}
		token := a.grant(team)
		want := a.policies()
		if a.drain(); want.diff(b.policies()) != "" {
			a.violated("site b lacks policies of site a:%s", want.diff(b.policies()))
		}
		b.wantPolicy("volume /scratch", scratch)

		// The mounts know the quotas as soon as the wait has returned.
		b.wantKind("a user's write", b.steady[1].writeAs(ctx, member, b.entryAt("/other/user"), mib/2), cfs.QuotaExceeded)
		b.wantKind("root's write", b.steady[1].writeAs(ctx, root, b.entryAt("/other/root"), 2*mib), cfs.QuotaExceeded)
		b.wantRefusal("")(b.EnrolWith(within(callTimeout), token))
		m := b.newTenant(b.tokenFor("team"))
		m.wantPaths("/own", "/shared", "/shared/data")
		b.wantKind("a write to the read-only volume", m.writeAs(ctx, root, b.entryAt("/shared/new"), 1), cfs.ReadOnly)

		// A later change wins although it is wider, also from a read-only site.
		b.demote()
		b.limit("/other", cfs.Quota{})
		b.limitOwner("/", cfs.OwnerGroup, 7, 0)
		b.setGrant(grantOf("team", "/own /shared", ""))
		b.promote(false)
		a.wantShared("volume /other", volumeOf(0))
		a.wantShared("group 7 in /", nil)
		a.wantShared("grant team", grantOf("team", "/own /shared", ""))

		a.setGrant(grantOf("team", "", "/own"))
		a.drain()
		m.wantPaths("/own")
		b.wantKind("a write after the narrowing", m.writeAs(ctx, root, b.entryAt("/own/new"), 1), cfs.ReadOnly)
	})
}

func TestQuotasFollowTheIDMap(t *testing.T) {
	p := policyPlan()
	p.IDMap = "sites a b\nuid 1000 2000\nuid 2000 1000\ngid 100-199 5100-5199\n"
	withPair(t, p, func(ctx context.Context, a, b *site) {
		const unlisted = 1 << 30
		a.makeDirs("/home")
		a.limit("/home", cfs.Quota{})
		a.limitOwner("/home", cfs.OwnerUser, 1000, mib)
		a.limitOwner("/home", cfs.OwnerUser, 7, 2*mib)
		a.limitOwner("/home", cfs.OwnerUser, cfs.DefaultOwner, 3*mib)
		a.limitOwner("/home", cfs.OwnerGroup, 150, 4*mib)
		a.drain()
		a.backlog(func() { // Equal numbers name different users.
			b.limitOwner("/home", cfs.OwnerUser, 1000, 5*mib)
			b.limitOwner("/home", cfs.OwnerUser, 7, 6*mib)
			a.limitOwner("/home", cfs.OwnerGroup, 150, 8*mib)
			b.limitOwner("/home", cfs.OwnerGroup, 5150, 7*mib)
		})
		a.drain()
		for _, q := range []struct {
			kind     cfs.OwnerKind
			atA, atB uint32
			mib      uint64
		}{
			{cfs.OwnerUser, 1000, 2000, 1}, {cfs.OwnerUser, 7, unlisted + 7, 2}, {cfs.OwnerUser, cfs.DefaultOwner, cfs.DefaultOwner, 3},
			{cfs.OwnerUser, 2000, 1000, 5}, {cfs.OwnerUser, unlisted + 7, 7, 6}, {cfs.OwnerGroup, 150, 5150, 7},
		} {
			a.wantPolicy(fmt.Sprintf("%v %d in /home", q.kind, q.atA), bytesLimit(q.mib*mib))
			b.wantPolicy(fmt.Sprintf("%v %d in /home", q.kind, q.atB), bytesLimit(q.mib*mib))
		}
		if atA, atB := a.policies(), b.policies(); len(atA) != 8 || len(atB) != 8 {
			a.violated("want two volumes and six quotas, got %q and %q", names(atA), names(atB))
		}
		a.wantDifferences()

		// The quota counts what the user has written at either site.
		a.must(a.steady[0].writeAs(ctx, cfs.Cred{UID: 1000}, a.entryAt("/home/first"), mib*3/4))
		a.drain()
		b.wantKind("a write", b.steady[0].writeAs(ctx, cfs.Cred{UID: 2000}, b.entryAt("/home/second"), mib/2), cfs.QuotaExceeded)
	})
}

func TestNarrowerPolicyWinsAConflict(t *testing.T) {
	eachPath(t, policyPlan(), func(a, b *site) {
		ctx := within(settleTimeout)
		a.makeDirs("/v", "/x", "/y", "/z")
		a.limit("/v", cfs.Quota{Bytes: 4 * mib, Inodes: 100})
		a.limitOwner("/v", cfs.OwnerUser, 1, 4*mib)
		a.limitOwner("/v", cfs.OwnerUser, 2, 4*mib)
		for _, name := range []string{"both", "disjoint", "removed", "widened"} {
			a.grant(grantOf(name, "/x", ""))
		}
		a.drain()
		atA, atB := grantOf("both", "/x /y", "/z"), grantOf("both", "/x", "/y")
		atA.Limit, atB.Limit = admin.RateLimit{Ops: 900, Bytes: 8 * mib}, admin.RateLimit{Ops: 500}
		a.backlog(func() {
			before := b.policies()
			a.putAt("/large", mib)
			a.limit("/v", cfs.Quota{Bytes: 2 * mib, Inodes: 300})
			a.limitOwner("/v", cfs.OwnerUser, 1, cfs.NoLimit)
			a.limitOwner("/v", cfs.OwnerUser, 2, 0)
			a.setGrant(atA)
			a.setGrant(grantOf("disjoint", "/y", ""))
			a.setGrant(grantOf("widened", "/x /y", ""))
			a.succeeds(a.Admin.RemoveGrant(ctx, "removed"))
			if time.Sleep(time.Second); before.diff(b.policies()) != "" {
				a.violated("policies have changed during a pause:%s", before.diff(b.policies()))
			}
			b.limit("/v", cfs.Quota{Inodes: 200})
			b.limitOwner("/v", cfs.OwnerUser, 1, 8*mib)
			b.limitOwner("/v", cfs.OwnerUser, 2, 9*mib)
			b.setGrant(atB)
			b.setGrant(grantOf("disjoint", "/z", ""))
			b.setGrant(grantOf("removed", "/x /y", ""))
			b.grant(grantOf("new", "", "/z"))
		})
		atB.Limit.Bytes = 8 * mib
		a.wantShared("volume /v", admin.VolumeSpec{Quota: cfs.Quota{Bytes: 2 * mib, Inodes: 200}})
		a.wantShared("user 1 in /v", bytesLimit(8*mib))
		a.wantShared("user 2 in /v", bytesLimit(9*mib))
		a.wantShared("grant both", atB)
		a.wantShared("grant disjoint", grantOf("disjoint", "", ""))
		a.wantShared("grant removed", nil)
		a.wantShared("grant widened", grantOf("widened", "/x /y", ""))
		a.wantShared("grant new", grantOf("new", "", "/z"))
	})
}

func TestPoliciesKeepTheirOrderWithData(t *testing.T) {
	p := policyPlan()
	p.Bandwidth = mib
	eachPath(t, p, func(a, b *site) {
		a.makeDirs("/home", "/lost", "/gained")
		a.putAt("/gained/secret", 100)
		a.limit("/gained", cfs.Quota{}) // Otherwise the grant also waits for the volume.
		a.grant(grantOf("team", "/home /lost", ""))
		a.drain()
		m := b.newTenant(b.tokenFor("team"))
		a.backlog(func() {
			a.putAt("/before", mib)
			a.removeAt("/gained/secret")
			a.setGrant(grantOf("team", "/home", "/gained"))
			a.putAt("/lost/secret", 100)
			a.putAt("/gained/public", 100)
			a.putAt("/after", mib)
		})
		m.neverFinds(a.drain, "/gained/secret", "/lost/secret")
		m.wantPaths("/gained", "/gained/public", "/home")
	})
}

func TestRegainedPathHidesWhatItHeldMeanwhile(t *testing.T) {
	p := policyPlan()
	p.Bandwidth = mib
	eachPath(t, p, func(a, b *site) {
		a.makeDirs("/home", "/shared")
		team := grantOf("team", "/home", "/shared")
		a.grant(team)
		a.drain()
		m := b.newTenant(b.tokenFor("team"))
		a.backlog(func() {
			a.setGrant(grantOf("team", "/home", ""))
			a.putAt("/shared/secret", 100)
			a.putAt("/between", mib)
			a.removeAt("/shared/secret")
			a.putAt("/shared/public", 100)
			a.setGrant(team)
		})
		m.neverFinds(a.drain, "/shared/secret")
		m.wantPaths("/home", "/shared", "/shared/public")
	})
}

func TestRecreatedGrantCutsOffOldClients(t *testing.T) {
	withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
		team := grantOf("team", "/own", "")
		a.makeDirs("/own")
		atA := a.newTenant(a.grant(team))
		a.drain()
		token := b.tokenFor("team")
		atB := b.newTenant(token)
		a.pause()
		a.succeeds(a.Admin.RemoveGrant(ctx, "team"))
		a.grant(team)
		a.putAt("/own/secret", 100)
		a.resumeReplication()
		atB.neverFinds(a.drain, "/own/secret")
		a.wantShared("grant team", team)
		a.wantRefusal("")(b.EnrolWith(within(callTimeout), token))
		for _, m := range []tenant{atA, atB} {
			m.neverFinds(func() { time.Sleep(50 * time.Millisecond) }, "/own/secret")
			m.site.newTenant(m.site.tokenFor("team")).wantPaths("/own", "/own/secret")
		}
	})
}

func TestRemovedVolumeTakesItsQuota(t *testing.T) {
	eachPath(t, policyPlan(), func(a, b *site) {
		ctx := within(settleTimeout)
		for _, dir := range []string{"/deleted", "/dissolved", "/changed", "/granted", "/revived"} {
			a.limit(dir, bytesLimit(4*mib))
			a.limitOwner(dir, cfs.OwnerUser, 1, mib)
		}
		a.drain()
		a.backlog(func() {
			a.putAt("/large", mib)
			a.removeAt("/deleted")
			a.removeAt("/revived")
			for _, dir := range []string{"/dissolved", "/changed", "/granted"} {
				a.succeeds(a.Admin.RemoveVolume(ctx, dir, admin.Options{Wait: true}))
			}
			b.limit("/changed", bytesLimit(2*mib))
			b.putAt("/revived/new", 100)
			b.grant(grantOf("team", "/granted", ""))
		})
		a.wantShared("volume /deleted", nil)
		a.wantShared("volume /dissolved", nil)
		a.wantShared("volume /changed", volumeOf(2*mib))
		a.wantShared("volume /revived", volumeOf(4*mib))
		a.wantShared("user 1 in /revived", bytesLimit(mib))
		a.wantShared("grant team", grantOf("team", "/granted", ""))
		b.steady[1].wantPaths("/changed", "/dissolved", "/granted", "/large", "/revived", "/revived/new")

		// A new volume in the same directory does not get the old quotas.
		b.limit("/dissolved", cfs.Quota{})
		a.wantShared("volume /dissolved", volumeOf(0))
		a.wantShared("user 1 in /dissolved", nil)
	})
}

func TestMergedDirectoriesKeepTheirPolicies(t *testing.T) {
	eachPath(t, policyPlan(), func(a, b *site) {
		var tenants []tenant
		a.backlog(func() {
			a.putAt("/large", mib)
			for _, s := range a.sites {
				s.makeDirs("/quotas", "/one-quota", "/same", "/granted", "/rivals")
				for _, dir := range []string{"/quotas", "/same", "/granted", "/rivals"} {
					s.putAt(dir+"/"+s.name, 100)
				}
				tenants = append(tenants, s.newTenant(s.grant(grantOf("same", "/same", ""))))
				s.grant(grantOf("rival-"+s.name, "/rivals", ""))
			}
			a.limit("/quotas", cfs.Quota{Bytes: 2 * mib, Inodes: 300})
			b.limit("/quotas", cfs.Quota{Bytes: 3 * mib, Inodes: 200})
			a.limitOwner("/quotas", cfs.OwnerUser, 1, 5*mib)
			b.limitOwner("/quotas", cfs.OwnerUser, 1, 4*mib)
			b.limitOwner("/quotas", cfs.OwnerGroup, 2, 6*mib)
			b.limit("/one-quota", bytesLimit(7*mib))
			b.grant(grantOf("granted", "/granted", ""))
		})
		a.wantShared("volume /quotas", admin.VolumeSpec{Quota: cfs.Quota{Bytes: 2 * mib, Inodes: 200}})
		a.wantShared("user 1 in /quotas", bytesLimit(4*mib))
		a.wantShared("group 2 in /quotas", bytesLimit(6*mib))
		a.wantShared("volume /one-quota", volumeOf(7*mib))
		a.wantShared("grant same", grantOf("same", "/same", ""))
		a.wantShared("grant granted", grantOf("granted", "/granted", ""))
		for i, s := range a.sites {
			s.inoAt("/quotas/" + s.peer().name)
			tenants[i].wantPaths("/same", "/same/a", "/same/b")
			s.newTenant(s.tokenFor("granted")).wantPaths("/granted", "/granted/b")
			for _, owner := range a.sites {
				files, err := s.newTenant(s.tokenFor("rival-"+owner.name)).readTree(within(callTimeout), "/")
				if paths := names(files); err != nil || len(paths) != 2 || path.Base(paths[1]) != owner.name {
					s.violated("site %s: the grant of site %s sees %q: %v", s.name, owner.name, paths, err)
				}
			}
		}
	})
}

func TestGrantDoesNotFollowAReusedName(t *testing.T) {
	withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
		a.makeDirs("/own")
		a.grant(grantOf("team", "/own", ""))
		a.drain()
		m := b.newTenant(b.tokenFor("team"))
		a.backlog(func() {
			a.removeAt("/own")
			a.makeDirs("/own")
			a.putAt("/own/secret", 100)
			b.must(m.writeAs(ctx, root, b.entryAt("/own/mine"), 100))
		})
		m.neverFinds(a.drain, "/own/secret")
		m.wantPaths("/own", "/own/mine")
		a.newTenant(a.tokenFor("team")).wantPaths("/own", "/own/mine")
	})
}

func TestQuotaNeverStopsReplication(t *testing.T) {
	eachPath(t, policyPlan(), func(a, b *site) {
		ctx := within(settleTimeout)
		a.makeDirs("/team")
		a.limit("/team", cfs.Quota{Bytes: mib, Inodes: 4})
		a.limitOwner("/team", cfs.OwnerUser, member.UID, mib)
		a.drain()
		a.backlog(func() {
			for _, s := range a.sites {
				s.must(s.steady[0].writeAs(ctx, member, s.entryAt("/team/large-"+s.name), mib*3/4))
				s.must(s.steady[0].writeAs(ctx, member, s.entryAt("/team/small-"+s.name), 100))
			}
			b.limit("/team", cfs.Quota{Bytes: mib / 2, Inodes: 2})
		})
		a.drain()
		for _, s := range a.sites {
			s.steady[1].wantPaths("/team", "/team/large-a", "/team/large-b", "/team/small-a", "/team/small-b")
			s.wantKind("a write", s.steady[1].writeAs(ctx, member, s.entryAt("/team/more"), 100), cfs.QuotaExceeded)
			if status := s.replication(); status.Alarm != "" || status.Incoming.SetAside > 0 {
				s.violated("site %s: %v: %s", s.name, status, status.Alarm)
			}
		}
	})
}
