package sim

import (
	"context"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
)

const mib = 1 << 20

// policyPlan returns two sites that can have grants. The clients are libraries, so that errors have
// their causes.
func policyPlan() plan {
	p := twoSites()
	p.TLS, p.Library = true, true
	return p
}

// withPair runs a scenario, and then checks the trees, the policies and fsck.
func withPair(t *testing.T, p plan, body func(ctx context.Context, a, b *site)) {
	simulate(t, p, func(r *run) {
		body(within(3*settleTimeout), r.sites[0], r.sites[1])
		if r.drain(); p.IDMap == "" {
			r.checkTrees()
		}
		for _, s := range r.sites {
			s.checkConsistency()
		}
	})
}

func (s *site) inoAt(name string) cfs.Ino {
	s.t.Helper()
	attr, err := s.Admin.Lookup(within(callTimeout), name)
	s.must(err)
	return attr.Ino
}

func (s *site) entryAt(name string) entry {
	s.t.Helper()
	return entry{s.inoAt(path.Dir(name)), path.Base(name)}
}

// makeDirs creates directories that every user can write to.
func (s *site) makeDirs(names ...string) {
	s.t.Helper()
	for _, name := range names {
		e, m := s.entryAt(name), s.steady[0]
		s.must(m.SetAttr(within(callTimeout), root, m.mkdir(e.dir, e.name), cfs.SetMode, cfs.Attr{Mode: 0o777}))
		s.must(m.client.SyncAll(within(callTimeout)))
	}
}

func (s *site) putAt(name string, size int) {
	s.t.Helper()
	s.must(s.steady[0].writeAs(within(callTimeout), root, s.entryAt(name), size))
}

// removeAt durably removes a file or an empty directory.
func (s *site) removeAt(name string) {
	s.t.Helper()
	ctx, e, m := within(callTimeout), s.entryAt(name), s.steady[0]
	err := m.Unlink(ctx, root, e.dir, e.name)
	if err != nil {
		err = m.Rmdir(ctx, root, e.dir, e.name)
	}
	s.must(err)
	s.must(m.SyncDir(ctx, e.dir))
}

// limit gives a directory a quota, and first makes it a volume if necessary.
func (s *site) limit(dir string, quota cfs.Quota) {
	s.t.Helper()
	_, err := s.Admin.CreateVolume(within(callTimeout), dir, quota, admin.Options{Wait: true})
	if cfs.KindOf(err) == cfs.Exists {
		_, err = s.Admin.SetQuota(within(callTimeout), dir, quota)
	}
	s.must(err)
}

func (s *site) limitOwner(dir string, kind cfs.OwnerKind, id uint32, bytes uint64) {
	s.t.Helper()
	s.must(s.Admin.SetOwnerQuota(within(callTimeout), dir, cfs.OwnerQuota{Kind: kind, ID: id, Quota: cfs.Quota{Bytes: bytes}}, admin.Options{Wait: true}))
}

// grantOf returns a grant with the directories in two lists, which are separated by spaces.
func grantOf(name, readWrite, readOnly string) admin.Grant {
	return admin.Grant{Name: name, ReadWrite: strings.Fields(readWrite), ReadOnly: strings.Fields(readOnly)}
}

func (s *site) setGrant(g admin.Grant) {
	s.t.Helper()
	s.succeeds(s.Admin.SetGrant(within(callTimeout), g))
}

// wantPolicy checks one entry of policies. A nil value means that there must be none.
func (s *site) wantPolicy(key string, value any) {
	s.t.Helper()
	want := ""
	if value != nil {
		want = describe(value)
	}
	if all := s.policies(); all[key] != want {
		s.violated("site %s: %s is %q, want %q; it has %q", s.name, key, all[key], want, names(all))
	}
}

// wantShared waits for replication, and calls wantPolicy at both sites.
func (r *run) wantShared(key string, value any) {
	r.t.Helper()
	r.drain()
	for _, s := range r.sites {
		s.wantPolicy(key, value)
	}
}

func (r *run) wantMode(want admin.PolicyMode) {
	r.t.Helper()
	for _, s := range r.sites {
		if got := s.replication().Policies; got != want {
			r.violated("the policies of site %s are %q, want %q", s.name, got, want)
		}
	}
}

func bytesLimit(n uint64) cfs.Quota { return cfs.Quota{Bytes: n} }

func volumeOf(bytes uint64) admin.VolumeSpec { return admin.VolumeSpec{Quota: bytesLimit(bytes)} }

// neverFinds checks that lookups of some paths keep failing while fn runs.
func (m tenant) neverFinds(fn func(), paths ...string) {
	ctx, stop := context.WithCancel(m.site.t.Context())
	var probes sync.WaitGroup
	defer probes.Wait()
	defer stop()
	for _, name := range paths {
		e := m.site.entryAt(name)
		probes.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(4 * time.Millisecond) {
				if lookUp(m.queries, e) == nil {
					m.site.violated("%s has found %s", m.name, name)
					return
				}
			}
		})
	}
	fn()
}

// wantDifferences checks that both sites report one difference for each text, and no other.
func (r *run) wantDifferences(texts ...string) {
	r.t.Helper()
	for _, s := range r.sites {
		var status *admin.ReplicationStatus
		matches := func() bool {
			status = s.replication()
			return status.PolicyDifferenceCount == uint64(len(texts)) && status.PolicyNote == "" && !slices.ContainsFunc(texts, func(text string) bool {
				return !strings.Contains(strings.Join(status.PolicyDifferences, "\n"), text)
			})
		}
		for start := time.Now(); !matches(); time.Sleep(time.Second) {
			if time.Since(start) > noticeTime {
				r.violated("site %s reports %q with the note %q, want %q", s.name, status.PolicyDifferences, status.PolicyNote, texts)
				break
			}
		}
	}
}
