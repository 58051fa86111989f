package stream

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/replication/internal/localsite"
	"github.com/claudefs/claudefs/replication/internal/policy"
)

// sharePolicies makes two paired sites share their policies.
func sharePolicies(a, b *testSite) {
	for _, s := range []*testSite{a, b} {
		s.configure(func(c *repl.Config) { c.Policies++ })
		s.startMerger()
	}
}

// startMerger replaces the site's merger, as a change of leader does.
func (s *testSite) startMerger() {
	s.merger = policy.NewMerger(policy.Config{
		Pairing: testPairing, Site: "here", Peer: "there", State: countingState{s}, IDs: s.ids, Log: slog.New(slog.DiscardHandler),
		Fetch: func(_ context.Context, b []byte) ([]byte, error) {
			var r policy.Request
			if s.check(repl.Decode(b, &r)); r.Epoch > s.peer.replica().Config().Policies {
				s.peer.configure(func(c *repl.Config) { c.Policies = r.Epoch })
			}
			return policy.Serve(s.peer.replica(), &r), nil
		},
		PeerLevel: func() cfs.Level { return cmp.Or(s.peerLevel, s.peer.replica().Level()) },
		SetEpoch: func(e repl.PolicyEpoch) error {
			s.configure(func(c *repl.Config) { c.Policies = e })
			return nil
		},
		FollowGrant: func(_ context.Context, old, next *cfs.Grant) error {
			s.storeGrant(old, next, cfs.GrantMerged)
			return nil
		},
	})
}

// mergePolicies executes a round if the sites share policies, and reports whether it changed any.
func (s *testSite) mergePolicies() bool {
	if s.merger == nil {
		return false
	}
	before := s.replica().Policies().State()
	s.merger.Step(context.Background(), true)
	s.check(s.merger.Summary().Problem)
	return s.replica().Policies().State() != before
}

func (s *testSite) peerGrants(dir cfs.Ino) map[string]cfs.GrantMode {
	if s.merger == nil {
		return nil
	}
	return s.merger.PeerGrants(dir)
}

// storeGrant creates a grant if old is nil, and removes it if next is.
func (s *testSite) storeGrant(old, next *cfs.Grant, flags uint32) {
	var op cfs.Op
	switch {
	case next == nil:
		op = cfs.Op{Kind: cfs.OpSetGrant, Index: uint64(old.ID)}
	case old == nil:
		next.ID = cfs.GrantID(s.index)
		op = fsm.SetGrantOp(next)
	default:
		next.ID, next.ChangedNS = old.ID, old.ChangedNS
		op = fsm.SetGrantOp(next)
	}
	op.Flags = flags
	s.lead(op)
}

func (s *testSite) storedGrant(name string) *cfs.Grant { return s.replica().Policies().Grant(name) }

// grant gives a grant those of the directories that are volumes, and no others.
func (s *testSite) grant(name string, mode cfs.GrantMode, dirs ...cfs.Ino) {
	r, g := s.replica(), &cfs.Grant{Name: name}
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(dirs))) {
		if id, state := r.Policies().Volume(dir); state == cfs.VolumeReady && len(r.Path(dir)) <= cfs.MaxGrantPath {
			g.Volumes = append(g.Volumes, cfs.GrantVolume{Volume: id, Root: dir, Path: r.Path(dir), Mode: mode})
		}
	}
	var err error
	g.Ancestors, _, err = fsm.AncestorsOf(s.store.View(), g.Volumes)
	s.check(err)
	s.storeGrant(s.storedGrant(name), g, 0)
}

func (s *testSite) revoke(name string) {
	if g := s.storedGrant(name); g != nil {
		s.storeGrant(g, nil, 0)
	}
}

// access returns what a grant's clients may do with an inode.
func (s *testSite) access(name string, i cfs.Ino) cfs.GrantMode {
	if g := s.storedGrant(name); g != nil {
		return fsm.NewScope(s.store.View(), g).Mode(i)
	}
	return cfs.GrantNone
}

func quotaOp(dir cfs.Ino, bytes uint64) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Quota: cfs.Quota{Bytes: bytes}}
}

func userQuotaOp(dir cfs.Ino, uid uint32, bytes uint64) cfs.Op {
	return cfs.Op{Kind: cfs.OpSetOwnerQuota, Ino: dir, Flags: uint32(cfs.OwnerUser), Index: uint64(uid), Quota: cfs.Quota{Bytes: bytes}}
}

// policies describes all quotas and grants. ids translates the IDs, if it is not nil.
func (s *testSite) policies(ids localsite.IDMap) string {
	r := s.replica()
	keys, next := r.Policies().Keys(nil, 1<<20)
	if next != nil {
		s.t.Fatal("there are too many policies")
	}
	var lines []string
	for _, k := range keys {
		p, owner := r.Policies().Get(k), ""
		if k.Kind != 0 && ids != nil {
			k.ID = ids.UID(k.ID)
		}
		if k.Kind != 0 {
			owner = fmt.Sprintf(":%d", int32(k.ID))
		}
		if p.Quota.Bytes != 0 {
			lines = append(lines, fmt.Sprintf("%s%s=%d", r.Path(k.Dir), owner, p.Quota.Bytes))
		}
		if p.Scratch {
			lines = append(lines, r.Path(k.Dir)+"=scratch")
		}
		if p.Inherits {
			lines = append(lines, r.Path(k.Dir)+"=inherits")
		}
		if k.Dir == 0 && !p.Removed {
			line := k.Grant + "="
			for _, g := range p.Paths {
				line += fmt.Sprintf("%s(%d)", g.Path, s.access(k.Grant, g.Root))
			}
			lines = append(lines, line)
		}
	}
	slices.Sort(lines)
	return strings.Join(slices.Compact(lines), " ")
}

// wantEqualPolicies compares the policies of two sites that have drained, and returns them.
func wantEqualPolicies(a, b *testSite) string {
	a.t.Helper()
	if x, y := a.policies(nil), b.policies(a.ids); x != y {
		a.t.Fatalf("the policies differ:\n%s\n%s\n%q", x, y, a.merger.Summary().Differences)
	}
	return a.policies(nil)
}

// administer changes a random policy.
func (w *world) administer(s *testSite) {
	v := w.look(s)
	dir, name, bytes := v.dir(), string(rune('g'+w.rng.IntN(2))), uint64(w.rng.IntN(4))<<40
	s.apply(nil, cfs.Op{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: true, Flags: uint32(w.rng.IntN(4))})
	kind := w.rng.IntN(8)
	switch kind {
	case 0, 1:
		s.apply(nil, quotaOp(dir, bytes))
	case 2, 3:
		s.apply(nil, userQuotaOp(dir, [...]uint32{1000, 2000, cfs.DefaultOwner}[w.rng.IntN(3)], bytes))
	case 4, 5:
		s.grant(name, [...]cfs.GrantMode{cfs.GrantReadOnly, cfs.GrantReadWrite}[w.rng.IntN(2)], dir, v.dir())
	case 6:
		s.revoke(name)
	default:
		s.startMerger()
	}
	w.say("site %d administers %x (%d), and has %s", s.number, dir, kind, s.policies(nil))
}
