package sim

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
)

// secret is in every file that no grant covers.
const secret = "<another team's data>"

// tenant is a confined mount.
type tenant struct {
	*mount
	queries *wire.Leader
}

// grant creates a grant, and returns a token for ten of its clients.
func (s *site) grant(g admin.Grant) string {
	s.t.Helper()
	s.succeeds(s.Admin.CreateGrant(within(callTimeout), g))
	return s.tokenFor(g.Name)
}

// tokenFor returns a token for ten clients of a grant.
func (s *site) tokenFor(grant string) string {
	s.t.Helper()
	token, err := s.Admin.CreateTokenWith(within(callTimeout), cfs.RoleClient, time.Hour, admin.TokenOptions{Grant: grant, Uses: 10})
	s.must(err)
	return token.Token
}

func (s *site) newTenant(token string) tenant {
	h, err := s.EnrolWith(within(callTimeout), token)
	s.must(err)
	return tenant{s.mountOn(h.NewClient, client.Config{}), s.leaderFrom(h)}
}

// audit reads every stripe that the tenant gets a ticket for in a directory, from end to end.
func (m tenant) audit(ctx context.Context, path string) error {
	dir, err := m.resolve(ctx, path)
	if err != nil {
		return err
	}
	seen := map[cfs.StripeID]bool{{}: true}
	entries, err := m.ReadDir(ctx, root, dir.Ino)
	for _, e := range entries {
		xs, err := extentsOf(ctx, m.queries, e.Ino, math.MaxUint64)
		for i := 0; err == nil && i < len(xs); i++ {
			x, data := xs[i], make([]byte, xs[i].StripeLen)
			if x.Off, x.StripeOff, x.Len = 0, 0, uint64(x.StripeLen); !seen[x.Stripe] {
				seen[x.Stripe], err = true, m.client.Raw().Read(ctx, []cfs.Extent{x}, data)
				m.site.world.Log.Info(auditedStripe, "stripe", x.Stripe, "err", err)
			}
			if bytes.Contains(data, []byte(secret)) {
				m.site.violated("%s: the ticket for %s/%s opens another volume's bytes in %v", m.name, path, e.Name, x.Stripe)
			}
		}
		if err != nil {
			return err
		}
	}
	return err
}

// teams has the directories /teams/own, /teams/shared and /teams/other. Their first files share
// stripes, and one of those is left only in the snapshot "old" of /teams/own.
type teams struct {
	packs
	shared, other cfs.Ino
	sharedFile    *sample
}

func teamGrant() admin.Grant {
	return admin.Grant{Name: "team", ReadWrite: []string{"/teams/own"}, ReadOnly: []string{"/teams/shared"}}
}

func newTeams(s *site) *teams {
	m, ctx := s.steady[0], within(callTimeout)
	top := m.mkdir(cfs.RootIno, "teams")
	w := &teams{packs: packs{site: s, dir: m.mkdir(top, "own"), queries: s.leaderFrom(s.AdminHost)}, shared: m.mkdir(top, "shared"), other: m.mkdir(top, "other")}
	for _, e := range []entry{{w.dir, "kept"}, {w.dir, "removed"}, {w.shared, "data"}} {
		f, err := w.writeBesideSecret(ctx, m, e, s.rng)
		s.must(err)
		w.live = append(w.live, f)
	}
	w.live, w.sharedFile = w.live[:1], w.live[2]
	s.succeeds(s.Admin.CreateSnapshot(ctx, "/teams/own", "old"))
	s.must(m.Unlink(ctx, root, w.dir, "removed"))
	s.must(m.client.SyncAll(ctx))
	return w
}

// writeBesideSecret closes a file together with one of the other team.
func (w *teams) writeBesideSecret(ctx context.Context, m *mount, e entry, rng *rand.Rand) (*sample, error) {
	f := &sample{entry: e, data: content(rng.Uint64(), 0, 20_000+rng.IntN(40_000))}
	err := m.writeAndClose(ctx, w.other, "beside-"+e.name, bytes.Repeat([]byte(secret), 1000))
	return f, cmp.Or(err, m.writeAndClose(ctx, e.dir, e.name, f.data))
}

// importClone clones a file of the other team, which is packed with a secret.
func (w *teams) importClone(ctx context.Context, m *mount, rng *rand.Rand) {
	to := w.newEntry(rng)
	f, err := w.writeBesideSecret(ctx, m, entry{w.other, to.name}, rng)
	if err == nil {
		err = cmp.Or(m.client.SyncAll(ctx), m.clone(ctx, f.entry, to, uint64(len(f.data))))
	}
	if w.note(m, err, "import %s", to.name); err == nil {
		w.live = append(w.live, &sample{entry: to, data: f.data})
	}
}

// startTenants is the packs workload for confined and trusted mounts together, while the grant
// gains and loses a volume. No ticket may open a secret, at either site.
func startTenants(ctx context.Context, r *run) func(*mount) {
	w := newTeams(r.sites[0])
	r.drain()
	var all []tenant
	for i, s := range r.sites {
		if i == 0 || !r.startsShared() {
			s.succeeds(s.Admin.CreateGrant(within(callTimeout), teamGrant()))
		}
		all = append(all, s.newTenant(s.tokenFor("team")))
		r.drain()
	}
	w.anyMount = func(rng *rand.Rand) *mount { return pick(rng, all[0].mount, all[0].mount, w.site.anyMount(rng)) }
	r.repeat(ctx, 3*time.Second, func(ctx context.Context, rng *rand.Rand) {
		w.importClone(ctx, pick(rng, w.steady...), rng)
		w.step(ctx, rng)
		m := pick(rng, all...)
		r.world.Log.Info("STEP audit", "at", m.name, "err", m.audit(ctx, pick(rng, "/teams/own", "/teams/own", "/teams/own/.snapshots/old")))
	})
	r.repeat(ctx, 5*time.Second, func(ctx context.Context, rng *rand.Rand) {
		g := teamGrant()
		g.ReadOnly, g.Limit = g.ReadOnly[:rng.IntN(2)], pick(rng, admin.RateLimit{}, admin.RateLimit{Ops: 100, Bytes: 4 << 20})
		_, err := w.Admin.SetGrant(ctx, g)
		r.world.Log.Info("COMMAND grant set", "grant", g, "err", err)
	})
	return func(m *mount) {
		confined := all[slices.Index(r.sites, m.site)]
		for _, f := range w.live {
			r.must(f.check(within(settleTimeout), m))
			if r.Disaster == "" {
				r.must(f.check(within(settleTimeout), confined.mount))
			}
		}
	}
}

// setOwnerQuota limits a user or a group in a workload's directory. fsck checks the counters.
func (s *site) setOwnerQuota(ctx context.Context, rng *rand.Rand) error {
	dir := pick(rng, "/", "/scramble", "/objects", "/teams/own")
	o := cfs.OwnerQuota{Kind: pick(rng, cfs.OwnerUser, cfs.OwnerGroup), ID: pick(rng, 0, 1, cfs.DefaultOwner)}
	if dir != "/" {
		o.Quota = cfs.Quota{Bytes: pick[uint64](rng, 0, 256<<10, 2<<20), Inodes: pick[uint64](rng, 0, 10)}
		_, _ = s.Admin.CreateVolume(ctx, dir, cfs.Quota{}, admin.Options{}) // It may exist.
	}
	return s.Admin.SetOwnerQuota(ctx, dir, o, admin.Options{})
}

func TestTenantsWithSnapshotsAndSecondSite(t *testing.T) { runTenantsAtTwoSites(t, twoSites()) }

func TestTenantsWithSeparatePolicies(t *testing.T) {
	testkit.Long(t)
	p := twoSites()
	p.SeparatePolicies = true
	runTenantsAtTwoSites(t, p)
}

func runTenantsAtTwoSites(t *testing.T, p plan) {
	p.TLS, p.Encrypt, p.Restripe, p.Duration = true, true, true, 15*time.Second
	p.Workloads, p.Commands, p.Faults = []string{"tenants", "scramble"}, []string{"snapshot", "user quota"}, []string{"lost replies"}
	simulate(t, p, func(r *run) {
		r.execute()
		r.wantReached(auditedStripe, packedFile)
	})
}
