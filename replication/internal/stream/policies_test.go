package stream

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

const ro, rw = cfs.GrantReadOnly, cfs.GrantReadWrite

// sharingPair returns two sites that share their policies, and have the volumes /p, /p/in and /q.
func sharingPair(t *testing.T) (a, b *testSite) {
	a, b = newPair(t)
	sharePolicies(a, b)
	a.sh("mkdir p; mkvolume p; mkdir p/in; mkvolume p/in; mkdir q; mkvolume q")
	drain(a, b)
	return a, b
}

func wantPolicies(a, b *testSite, want string) {
	a.t.Helper()
	if wantEqual(a, b); wantEqualPolicies(a, b) != want {
		a.t.Fatalf("the policies are %q, want %q", a.policies(nil), want)
	}
}

func TestConcurrentPolicies(t *testing.T) {
	quota := func(dir string, bytes uint64) func(*testSite) {
		return func(s *testSite) { s.lead(quotaOp(s.ino(dir), bytes)) }
	}
	user := func(dir string, uid uint32, bytes uint64) func(*testSite) {
		return func(s *testSite) { s.lead(userQuotaOp(s.ino(dir), uid, bytes)) }
	}
	grant := func(mode cfs.GrantMode, dirs ...string) func(*testSite) {
		return func(s *testSite) {
			var inos []cfs.Ino
			for _, dir := range dirs {
				inos = append(inos, s.ino(dir))
			}
			s.grant("g", mode, inos...)
		}
	}
	sh := func(script string) func(*testSite) { return func(s *testSite) { s.sh(script) } }
	revoke := func(s *testSite) { s.revoke("g") }
	newVolume, barrier := sh("mkdir n; mkvolume n"), (*testSite).barrier
	type steps []func(*testSite)
	for _, c := range []struct {
		name         string
		before, x, y steps
		want         string
	}{
		{"raised", steps{quota("p", 5)}, steps{quota("p", 9)}, nil, "/p=9"},
		{"lifted", steps{quota("p", 5)}, steps{quota("p", 0)}, nil, ""},
		{"lower quota", steps{quota("p", 5)}, steps{quota("p", 7)}, steps{quota("p", 9)}, "/p=7"},
		{"lifted and set", steps{quota("p", 5)}, steps{quota("p", 0)}, steps{quota("p", 9)}, "/p=9"},
		{"two users", nil, steps{user("p", 1, 7)}, steps{user("p", 2, 9)}, "/p:1=7 /p:2=9"},
		{"default is lower", steps{user("p", cfs.DefaultOwner, 5), user("p", 1, 7)}, steps{user("p", 1, 0)}, steps{user("p", 1, 9)}, "/p:-1=5"},
		{"intersection", nil, steps{grant(rw, "p", "q")}, steps{grant(ro, "p")}, "g=/p(1)"},
		{"nested", steps{grant(rw, "p")}, steps{grant(rw, "p/in")}, steps{grant(ro, "p")}, "g=/p/in(1)"},
		{"removed and widened", steps{grant(ro, "p")}, steps{revoke}, steps{grant(rw, "p", "q")}, ""},
		{"recreated and changed", steps{grant(rw, "p")}, steps{revoke, grant(rw, "p")}, steps{grant(rw, "p")}, ""},
		{"regained and changed", steps{grant(rw, "p", "q")}, steps{grant(rw, "p"), grant(rw, "p", "q")}, steps{grant(rw, "p", "q")}, "g=/p(3)"},
		{"added after an old loss", steps{grant(rw, "p", "q"), grant(rw, "p")}, steps{grant(rw, "p", "q")}, steps{grant(rw, "p", "q")}, "g=/p(3)/q(3)"},
		{"volume removed", steps{quota("q", 5), user("q", 1, 7)}, steps{sh("rmvolume q")}, nil, ""},
		{"directory removed", steps{quota("q", 5)}, steps{sh("rmdir q")}, nil, ""},
		{"volume made again", steps{quota("q", 5), user("q", 1, 7)}, steps{sh("rmvolume q; mkvolume q"), user("q", 2, 9)}, nil, "/q:2=9"},
		{"volume removed and limited", nil, steps{sh("rmvolume q")}, steps{user("q", 1, 7)}, "/q:1=7"},
		{"volume limited, and changed before its removal", nil, steps{user("q", 1, 7)}, steps{quota("q", 9), barrier, sh("rmvolume q")}, "/q:1=7"},
		{"volume limited, and removed twice", nil, steps{user("q", 1, 7)}, steps{sh("rmvolume q"), barrier, sh("mkvolume q"), barrier, sh("rmvolume q")}, "/q:1=7"},
		{"volume removed and granted", nil, steps{sh("rmvolume q")}, steps{grant(rw, "q")}, "g=/q(3)"},
		{"directory comes back", steps{quota("q", 5), grant(rw, "q")}, steps{sh("rmdir q")}, steps{sh("write q/f x")}, "/q=5 g=/q(3)"},
		{"merged volumes", nil, steps{newVolume, quota("n", 7), user("n", 1, 3)}, steps{newVolume, quota("n", 5), user("n", 2, 4)}, "/n:1=3 /n:2=4 /n=5"},
		{"merged with one grant", nil, steps{newVolume, grant(rw, "n")}, steps{newVolume, grant(ro, "n")}, "g=/n(1)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range uint64(6) {
				a, b := sharingPair(t)
				run := func(s *testSite, all steps) {
					for _, step := range all {
						step(s)
					}
				}
				run(a, c.before)
				drain(a, b)
				sites := [2]*testSite{a, b}
				run(sites[seed%2], c.x)
				run(sites[1-seed%2], c.y)
				interleave(rand.New(rand.NewPCG(seed, 0)), a, b)
				wantPolicies(a, b, c.want)
				for path := range a.files(cfs.RootIno) {
					if path[1] == '.' {
						t.Errorf("seed %d: a directory has become %s", seed, path)
					}
				}
			}
		})
	}
}

func TestVolumeCanBeRemovedAfterConcurrentChanges(t *testing.T) {
	for remover := range 2 {
		a, b := sharingPair(t)
		a.lead(userQuotaOp(a.ino("q"), 1, 7))
		b.lead(quotaOp(b.ino("q"), 9))
		wantPolicies(a, b, "/q:1=7 /q=9")
		[2]*testSite{a, b}[remover].sh("rmvolume q")
		wantPolicies(a, b, "")
	}
}

func TestMergeGivesAGrantNoEntries(t *testing.T) {
	for granted := range 2 {
		a, b := sharingPair(t)
		sites := [2]*testSite{a, b}
		a.sh("mkdir n; mkvolume n; write n/a x")
		b.sh("mkdir n; mkvolume n; write n/b x")
		own, foreign := sites[granted].ino("n/"+"ab"[granted:granted+1]), sites[1-granted].ino("n/"+"ba"[granted:granted+1])
		sites[granted].grant("g", rw, sites[granted].ino("n"))
		wantPolicies(a, b, "g=/n(3)")
		for _, s := range sites {
			if s.access("g", own) != rw || s.access("g", foreign) != cfs.GrantNone || s.replica().Path(s.storedGrant("g").Volumes[0].Root) != "/n" {
				t.Errorf("site %d allows %d for the grant's file, and %d for the other: %v", s.number, s.access("g", own), s.access("g", foreign), s.files(cfs.RootIno))
			}
		}
	}
}

func TestGrantWidensOnlyAfterEarlierChanges(t *testing.T) {
	for _, sync := range []bool{false, true} {
		a, b := sharingPair(t)
		a.sh("write q/secret x")
		a.grant("g", rw, a.ino("p"))
		drain(a, b)
		secret := a.ino("q/secret")
		if a.sh("write q/1 x; write q/2 x; rm q/secret"); sync {
			a.loseOutbox()
		}
		a.grant("g", rw, a.ino("q"))
		if b.mergePolicies(); b.access("g", b.ino("p")) != cfs.GrantNone {
			t.Error("the grant has not lost its path at once")
		}
		for worked := true; worked; {
			var err error
			if worked, err = b.step(1); err != nil || b.access("g", secret) != cfs.GrantNone {
				t.Fatalf("the grant includes a file that was removed before: %v", err)
			}
		}
		wantPolicies(a, b, "g=/q(3)")
	}
}

// The other site reads only the last value of a grant, which has the directory again.
func TestRegainedDirectoryHidesWhatItHeldMeanwhile(t *testing.T) {
	for name, c := range map[string]struct{ before, after string }{
		"same": {"q", "q"}, "nested": {"q", "q/in"}, "containing": {"q/in", "q"}, "recreated": {"q", "q"},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := sharingPair(t)
			a.sh("mkdir q/in; mkvolume q/in")
			a.grant("g", rw, a.ino("p"), a.ino(c.before))
			drain(a, b)
			if name == "recreated" {
				a.revoke("g")
			}
			a.grant("g", rw, a.ino("p"))
			a.sh("write q/in/secret x")
			secret := a.ino("q/in/secret")
			a.sh("write q/1 x; write q/2 x; rm q/in/secret")
			a.grant("g", rw, a.ino("p"), a.ino(c.after))
			a.grant("g", ro, a.ino("p"), a.ino(c.after))
			b.startMerger()
			if b.mergePolicies(); b.access("g", b.ino("q/in")) != cfs.GrantNone {
				t.Error("the grant has kept the directory")
			}
			for worked := true; worked; {
				var err error
				if worked, err = b.step(1); err != nil || b.access("g", secret) != cfs.GrantNone {
					t.Fatalf("the grant includes the secret: %v", err)
				}
				if name != "recreated" && b.access("g", b.ino("p")) == cfs.GrantNone {
					t.Fatal("the grant has lost another directory")
				}
			}
			wantPolicies(a, b, "g=/p(1)/"+c.after+"(1)")
		})
	}
}

func TestRecreatedGrantIsAnotherOne(t *testing.T) {
	a, b := sharingPair(t)
	a.grant("g", rw, a.ino("p"))
	drain(a, b)
	id := b.storedGrant("g").ID
	a.grant("g", ro, a.ino("p"))
	if drain(a, b); b.storedGrant("g").ID != id {
		t.Error("a change has replaced the grant")
	}
	a.revoke("g")
	a.grant("g", ro, a.ino("p"))
	if wantPolicies(a, b, "g=/p(1)"); b.storedGrant("g").ID == id {
		t.Error("the clients of the removed grant are still admitted")
	}
}

func TestRestoredSiteWidensNothing(t *testing.T) {
	a, b := sharingPair(t)
	a.grant("g", rw, a.ino("p"), a.ino("q"))
	a.grant("h", rw, a.ino("p"))
	drain(a, b)
	backup := a.store.View()
	a.grant("g", rw, a.ino("p"))
	a.revoke("h")
	drain(a, b)
	a.restore(backup)
	a.startMerger()
	a.grant("g", ro, a.ino("p"), a.ino("q")) // Its version includes the one that the site has lost.
	wantPolicies(a, b, "g=/p(1)")
	a.grant("g", rw, a.ino("q"))
	wantPolicies(a, b, "g=/q(3)")
}

func TestBackupFromBeforeTheSwitchRevivesNoGrant(t *testing.T) {
	for _, level := range []cfs.Level{cfs.LevelTenants, cfs.MaxLevel} {
		a, b := newSiteAt(t, 0, level), newSiteAt(t, 1, level)
		pair(a, b, testPairing)
		drain(a, b)
		upgrade := cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel}
		b.storeGrant(nil, &cfs.Grant{Name: "g", Volumes: []cfs.GrantVolume{{Root: cfs.RootIno, Path: "/", Mode: rw}}}, 0)
		backup := b.store.View()
		b.revoke("g")
		a.lead(upgrade)
		b.lead(upgrade)
		sharePolicies(a, b)
		drain(a, b)
		b.restore(backup)
		b.lead(upgrade)
		b.startMerger()
		wantPolicies(a, b, "")
		b.grant("g", ro, cfs.RootIno)
		wantPolicies(a, b, "g=/(1)")
	}
}

func TestGrantOmitsAFileThatWasLinkedMeanwhile(t *testing.T) {
	a, b := sharingPair(t)
	a.sh("mkdir d; write secret x; write d/own x; ln d/own d/again")
	drain(a, b)
	a.sh("mkvolume d")
	a.grant("g", rw, a.ino("d"))
	b.sh("ln secret d/link")
	wantPolicies(a, b, "g=/d(3)")
	for _, s := range []*testSite{a, b} {
		if secret, own := s.access("g", s.ino("secret")), s.access("g", s.ino("d/own")); secret != cfs.GrantNone || own != rw {
			t.Errorf("site %d allows %d for the outside file, and %d for the grant's own", s.number, secret, own)
		}
	}
}

// The name outside comes last, after more than one command can read.
func TestGrantOmitsAFileWithManyNames(t *testing.T) {
	a, b := sharingPair(t)
	a.sh("mkdir d; mkdir private; write d/leaves x; write d/own x")
	for i := range 600 {
		a.sh(fmt.Sprintf("ln d/own d/own%d", i))
		if i < 40 {
			a.sh(fmt.Sprintf("ln d/leaves d/leaves%d", i))
		}
	}
	a.sh("write d/plain x")
	drain(a, b)
	a.sh("mkvolume d")
	a.reap()
	a.grant("g", rw, a.ino("d"))
	b.sh("ln d/leaves private/link")
	drain(a, b)
	b.reap()
	drain(a, b)
	for path, want := range map[string]cfs.GrantMode{"d/leaves": cfs.GrantNone, "d/own": rw, "d/plain": rw} {
		if got := b.access("g", b.ino(path)); got != want {
			t.Errorf("the grant allows %d for %s, want %d", got, path, want)
		}
	}
}

func TestSwitchTakesTheNarrowerPolicies(t *testing.T) {
	a, b := newPair(t)
	a.ids, b.ids = swapIDs{}, swapIDs{}
	a.sh("mkdir p; mkvolume p; mkdir q; mkvolume q")
	drain(a, b)
	p, q := a.ino("p"), a.ino("q")
	a.lead(quotaOp(p, 9), userQuotaOp(p, 1000, 3), cfs.Op{Kind: cfs.OpSetVolume, Ino: q, Flags: cfs.VolumeScratch})
	b.lead(quotaOp(p, 5), userQuotaOp(p, 2000, 4), userQuotaOp(q, 7, 1))
	a.grant("g", ro, p)
	b.grant("g", rw, p, q)
	sharePolicies(a, b)
	wantPolicies(a, b, "/p:1000=3 /p=5 /q:7=1 /q=scratch g=/p(1)")
}

func TestSwitchMakesAVolumeInheritQuotas(t *testing.T) {
	a, b := newPair(t)
	a.sh("mkdir p; mkvolume p; mkdir p/in; write p/in/f x")
	p := a.ino("p")
	a.lead(cfs.Op{Kind: cfs.OpSetVolume, Ino: a.ino("p/in"), Exclusive: true, Flags: cfs.VolumeInherits})
	drain(a, b)
	b.lead(userQuotaOp(p, 0, 5))
	sharePolicies(a, b)
	wantPolicies(a, b, "/p/in=inherits /p:0=5")
	for _, s := range []*testSite{a, b} {
		s.reap()
		s.wantSound()
		if got := s.read(&cfs.Query{Kind: cfs.QueryOwnerQuotas, Ino: p}).OwnerQuotas[0]; got.Inodes != 3 {
			t.Errorf("site %d counts %+v, want 3 inodes", s.number, got)
		}
	}
}

func TestManyQuotasTakeFewCommands(t *testing.T) {
	const users = 5000 // more changes than a site lists
	a, b := sharingPair(t)
	p := a.ino("p")
	for first := uint32(0); first < users; first += 250 {
		var ops []cfs.Op
		for uid := first; uid < first+250; uid++ {
			ops = append(ops, userQuotaOp(p, uid, 1))
		}
		a.lead(ops...)
	}
	before := b.index
	b.mergePolicies()
	if got, commands := len(b.replica().Policies().Limits(p)), b.index-before; got != users || commands != users/repl.MaxPolicyBatch+1 {
		t.Errorf("%d quotas arrived in %d commands", got, commands)
	}
	a.sh("rmvolume p")
	drain(a, b)
	for _, s := range []*testSite{a, b} {
		s.reap()
		s.check(s.store.View().Scan([]byte("rv"), []byte("rw"), func(k, _ []byte) (bool, error) {
			if k[len(k)-5] != 0 {
				return false, fmt.Errorf("the version %x remains", k)
			}
			return true, nil
		}))
	}
}

func TestPrivilegesOfAGrantReplicate(t *testing.T) {
	a, b := sharingPair(t)
	change := func(s *testSite, edit func(*cfs.Grant)) {
		next := *s.storedGrant("g")
		edit(&next)
		s.storeGrant(s.storedGrant("g"), &next, 0)
	}
	restrict := func(to bool) func(*cfs.Grant) { return func(g *cfs.Grant) { g.Unprivileged = to } }
	want := func(when string, atA, atB bool) {
		t.Helper()
		drain(a, b)
		if x, y := a.storedGrant("g").Unprivileged, b.storedGrant("g").Unprivileged; x != atA || y != atB {
			t.Errorf("%s: unprivileged is %v and %v, want %v and %v", when, x, y, atA, atB)
		}
	}
	a.grant("g", rw, a.ino("p"))
	drain(a, b)

	a.peerLevel, b.peerLevel = cfs.LevelSafeguards, cfs.LevelSafeguards
	change(a, restrict(true))
	want("beside an older site", true, false)
	change(b, func(g *cfs.Grant) { g.Limit.Ops = 100 })
	want("after a change at the older site", true, false)
	if a.storedGrant("g").Limit.Ops != 100 {
		t.Error("the older site's change has not arrived")
	}
	a.peerLevel, b.peerLevel = 0, 0
	want("after its upgrade", true, true)

	change(b, restrict(false))
	want("after a later change", false, false)
	change(a, restrict(true))
	change(b, func(g *cfs.Grant) { g.Limit.Ops = 200 })
	want("after concurrent changes", true, true)
}
