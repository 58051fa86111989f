package sim

import (
	"context"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/node"
)

// setUpTeam shares the grant "team" and the quota of /v, and returns a confined client of the peer.
func (s *site) setUpTeam() tenant {
	s.makeDirs("/home", "/lost", "/gained")
	s.putAt("/gained/secret", 100)
	s.limit("/gained", cfs.Quota{}) // Otherwise a grant also waits for the volume.
	s.limit("/v", bytesLimit(4*mib))
	s.limitOwner("/v", cfs.OwnerUser, 1, 4*mib)
	s.grant(grantOf("team", "/home /lost", ""))
	s.drain()
	return s.peer().newTenant(s.peer().tokenFor("team"))
}

func TestPoliciesThroughFailoverAndFailback(t *testing.T) {
	for name, aside := range map[string]bool{"merge": false, "set aside": true} {
		t.Run(name, func(t *testing.T) {
			withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
				m := a.setUpTeam()
				a.grant(grantOf("unsent", "/home", ""))
				b.demote()
				a.drain()
				heal := a.disconnect()
				a.removeAt("/gained/secret")
				a.setGrant(grantOf("team", "/home", "/gained"))
				a.setGrant(grantOf("unsent", "/home /gained", ""))
				created := a.newTenant(a.grant(grantOf("created", "/gained", "")))
				a.putAt("/lost/secret", 100)
				a.limit("/v", bytesLimit(2*mib))
				a.limitOwner("/v", cfs.OwnerUser, 1, 8*mib)

				b.awaitState(admin.ReplicationDisconnected)
				b.promote(false)
				b.must(m.writeAs(ctx, root, b.entryAt("/home/after"), 100))
				b.setGrant(grantOf("team", "/lost", "/home"))
				b.limit("/v", bytesLimit(3*mib))
				held := b.policies()
				heal()
				if a.wantHeld(); held.diff(b.policies()) != "" {
					a.violated("policies have changed during a hold:%s", held.diff(b.policies()))
				}
				a.demote()
				resolve := func() {
					b.ok(b.Admin.ResolveHeld(ctx, aside))
					a.drain()
				}
				m.neverFinds(func() { created.neverFinds(resolve, "/gained/secret") }, "/gained/secret", "/lost/secret")
				a.wantShared("grant team", grantOf("team", "", "/home"))
				a.wantShared("volume /v", volumeOf(2*mib))
				if aside { // The secret is back, so the widenings must be gone.
					a.wantShared("grant unsent", grantOf("unsent", "/home", ""))
					a.wantShared("grant created", nil)
					a.wantShared("user 1 in /v", bytesLimit(4*mib))
				} else {
					a.wantShared("grant created", grantOf("created", "/gained", ""))
					a.wantShared("grant unsent", grantOf("unsent", "/gained /home", ""))
					a.wantShared("user 1 in /v", bytesLimit(8*mib))
				}

				b.setGrant(grantOf("team", "/home", ""))
				b.demote()
				a.drain()
				a.promote(false)
				a.wantPolicy("grant team", grantOf("team", "/home", ""))
				a.limit("/v", bytesLimit(9*mib))
				a.wantShared("volume /v", volumeOf(9*mib))
			})
		})
	}
}

func TestRestoreRevivesNoPolicy(t *testing.T) {
	withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
		a.setUpTeam()
		old, team := a.newTenant(a.grant(grantOf("old", "/lost", ""))), a.newTenant(a.tokenFor("team"))
		a.mounts = a.mounts[:len(a.mounts)-2] // Their machines outlive the site.
		a.drain()
		rollBack := a.prepareRestore()
		a.succeeds(a.Admin.RemoveGrant(ctx, "old"))
		a.removeAt("/gained/secret")
		a.setGrant(grantOf("team", "/home", "/gained"))
		a.limit("/v", bytesLimit(8*mib))
		a.limitOwner("/v", cfs.OwnerUser, 1, mib)
		a.putAt("/lost/secret", 100)
		a.drain()
		want, heal := b.policies(), a.disconnect()
		rollBack()
		a.wantPolicy("grant old", grantOf("old", "/lost", ""))
		heal()
		old.neverFinds(func() { team.neverFinds(a.drain, "/lost/secret", "/gained/secret") }, "/lost/secret")
		for _, s := range a.sites {
			if diff := want.diff(s.policies()); diff != "" {
				s.violated("the restore has changed the policies of site %s:%s", s.name, diff)
			}
		}
		a.releaseReclaim()

		// A new change must not pass for one that the site made before the restore.
		a.limit("/v", bytesLimit(9*mib))
		a.wantShared("volume /v", volumeOf(9*mib))
	})
}

// rebuild replaces a lost site with a new cluster, and returns that. It calls each of prepare
// before the new cluster joins.
func (s *site) rebuild(prepare ...func(*site)) *site {
	for _, v := range s.Servers {
		v.CutPower()
	}
	peer, i := s.peer(), slices.Index(s.sites, s)
	rebuilt := newSite(s.run, s.name, s.Sites[i])
	for _, fn := range prepare {
		fn(rebuilt)
	}
	s.must(testcluster.ReplacePeer(within(settleTimeout), peer.Cluster, rebuilt.Cluster, s.idMap()))
	s.sites[i] = rebuilt
	rebuilt.mountAll()
	return rebuilt
}

func TestRebuiltSiteGetsThePolicies(t *testing.T) {
	withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
		m := a.setUpTeam()
		a.succeeds(a.Admin.CreateVolumeWith(ctx, "/scratch", admin.VolumeSpec{Scratch: true}, admin.Options{Wait: true}))
		a.putAt("/scratch/file", 100)
		a.drain()
		want := b.policies()
		a = a.rebuild()
		if a.wantMode(admin.PoliciesShared); want.diff(a.policies()) != "" {
			a.violated("the rebuilt site has other policies:%s", want.diff(a.policies()))
		}
		a.promote(false)
		a.newTenant(a.tokenFor("team")).wantPaths("/home", "/lost")
		a.limit("/v", bytesLimit(8*mib))
		a.setGrant(grantOf("team", "/gained", ""))
		a.wantShared("volume /v", volumeOf(8*mib))
		m.wantPaths("/gained", "/gained/secret")
	})
}

func TestJoiningSiteWithPoliciesStaysSeparate(t *testing.T) {
	withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
		a.setUpTeam()
		all := grantOf("all", "", "/")
		a = a.rebuild(func(s *site) { s.grant(all) })
		a.drain()
		a.wantMode(admin.PoliciesSeparate)
		a.wantPolicy("grant all", all)
		b.wantPolicy("grant all", nil)
	})
}

func TestSeparatePoliciesStayAtTheirSite(t *testing.T) {
	withPair(t, policyPlan(), func(ctx context.Context, a, b *site) {
		a.setUpTeam()
		heal := a.disconnect()
		a.awaitState(admin.ReplicationDisconnected)
		a.wantRefusal("connect")(nil, a.sharePolicies(ctx, false))
		heal()
		a.drain()
		a.wantMode(admin.PoliciesShared)

		a.must(b.sharePolicies(ctx, false))
		a.wantMode(admin.PoliciesSeparate)
		a.limit("/v", bytesLimit(mib))
		a.succeeds(a.Admin.RemoveGrant(ctx, "team"))
		a.drain()
		b.wantPolicy("volume /v", volumeOf(4*mib))
		b.wantPolicy("grant team", grantOf("team", "/home /lost", ""))
		a.wantDifferences("/v", "team")

		a = a.rebuild()
		a.wantMode(admin.PoliciesSeparate)
		a.wantPolicy("grant team", nil)
	})
}

func TestUpgradedPairSharesPoliciesOnRequest(t *testing.T) {
	p := policyPlan()
	p.Sites, p.Level = []layout{{2, 1}, {2, 1}}, cfs.LevelSharedPolicies-1
	withPair(t, p, func(ctx context.Context, a, b *site) {
		a.makeDirs("/v", "/x", "/y")
		a.limit("/v", bytesLimit(4*mib))
		a.limit("/only-a", bytesLimit(mib))
		a.limitOwner("/v", cfs.OwnerUser, 1, mib)
		atA := a.newTenant(a.grant(grantOf("team", "/x /y", "")))
		a.drain()
		b.limit("/v", bytesLimit(2*mib))
		atB := b.newTenant(b.grant(grantOf("team", "", "/x")))
		b.grant(grantOf("only-b", "/y", ""))
		a.drain()
		before := []tree{a.policies(), b.policies()}
		for _, s := range a.sites {
			a.wantRefusal("level")(nil, a.sharePolicies(ctx, true))
			s.restartEach(func(cfg *node.Config) { cfg.Levels = cfs.SupportedLevels() })
			s.await("the upgrade is finished", callTimeout, func() bool { return s.finishUpgrade() == nil })
			s.settle()
		}
		a.wantMode(admin.PoliciesSeparate)
		a.wantDifferences("quota of /v", "/only-a", "user 1", "team", "only-b", "quota of /x", "quota of /y")
		for i, s := range a.sites {
			if diff := before[i].diff(s.policies()); diff != "" {
				s.violated("the upgrade has changed the policies of site %s:%s", s.name, diff)
			}
		}

		a.must(b.sharePolicies(ctx, true))
		a.wantMode(admin.PoliciesShared)
		a.wantShared("volume /v", volumeOf(2*mib))
		a.wantShared("volume /only-a", volumeOf(mib))
		a.wantShared("user 1 in /v", bytesLimit(mib))
		a.wantShared("grant team", grantOf("team", "", "/x"))
		a.wantShared("grant only-b", grantOf("only-b", "/y", ""))
		a.wantDifferences()
		atA.wantPaths("/x")
		atB.wantPaths("/x")
	})
}
