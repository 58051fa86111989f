package sim

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/perm"
)

var member, outsider = cfs.Cred{UID: 1001, GID: 2000}, cfs.Cred{UID: 1002, GID: 1002}

// wantWarnings checks that the warnings with a word contain the texts, one each.
func (s *site) wantWarnings(word string, want ...string) {
	s.t.Helper()
	status, err := s.Admin.Status(within(callTimeout))
	s.must(err)
	got := slices.DeleteFunc(status.Health.Warnings, func(w string) bool { return !strings.Contains(w, word) })
	if !slices.EqualFunc(got, want, strings.Contains) {
		s.violated("the warnings are %q, want %q", got, want)
	}
}

// protectTeams closes /teams to outsiders, and limits each user in the root volume to 1 MiB.
func (w *teams) protectTeams(ctx context.Context) (dir cfs.Ino) {
	m := w.steady[0]
	top, err := m.resolve(ctx, "/teams")
	w.must(err)
	w.must(m.SetAttr(ctx, root, top.Ino, cfs.SetMode|cfs.SetGID, cfs.Attr{Mode: 0o750, GID: member.GID}))
	for _, dir := range []cfs.Ino{w.dir, w.other} {
		w.must(m.SetAttr(ctx, root, dir, cfs.SetMode, cfs.Attr{Mode: 0o777}))
	}
	w.must(m.client.SyncAll(ctx))
	w.must(w.Admin.SetOwnerQuota(ctx, "/", cfs.OwnerQuota{Kind: cfs.OwnerUser, ID: cfs.DefaultOwner, Quota: cfs.Quota{Bytes: 1 << 20}}, admin.Options{Wait: true}))
	return top.Ino
}

// writeAs creates a file of a size. The file may remain after an error.
func (m *mount) writeAs(ctx context.Context, user cfs.Cred, e entry, size int) error {
	f, err := m.OpenAt(ctx, user, e.dir, e.name, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(ctx, content(1, 0, size), 0)
	return errors.Join(err, f.Sync(ctx), f.Close(ctx))
}

func TestGrantKeepsThePermissionsAboveIt(t *testing.T) {
	p := threeServers()
	p.TLS = true
	simulate(t, p, func(r *run) {
		w, ctx := newTeams(r.sites[0]), within(settleTimeout)
		top := w.protectTeams(ctx)
		m := w.newTenant(w.grant(teamGrant()))
		reaches := func(user cfs.Cred) bool {
			dir, err := m.Lookup(ctx, user, cfs.RootIno, "teams")
			r.must(err)
			_, err = m.Lookup(ctx, user, dir.Ino, "own")
			return err == nil
		}
		if !reaches(member) || reaches(outsider) {
			r.violated("want only the group of /teams admitted")
		}
		r.must(w.steady[0].SetXattr(ctx, root, top, cfs.XattrACLAccess, perm.UserACL(0o750, outsider.UID, perm.Exec).Encode(), 0))
		r.await("the ACL admits the outsider", 10*time.Second, func() bool { return reaches(outsider) })
		r.must(w.steady[0].SetAttr(ctx, root, top, cfs.SetMode, cfs.Attr{Mode: 0o700}))
		r.await("the mode excludes both", 10*time.Second, func() bool { return !reaches(member) && !reaches(outsider) })
		w.wantWarnings("grant")

		trusted := w.steady[0]
		r.must(trusted.SetAttr(ctx, root, top, cfs.SetMode, cfs.Attr{Mode: 0o755}))
		r.must(trusted.SetXattr(ctx, root, top, cfs.XattrACLAccess, perm.ModeACL(0o755).Encode(), 0))
		r.await("the mode admits all", 10*time.Second, func() bool { return reaches(outsider) })
		vault, err := trusted.Mkdir(ctx, root, top, "vault", 0o700)
		r.must(err)
		r.must(trusted.Rename(ctx, root, top, "own", vault, "own", 0))
		r.await("the new parent excludes all", 10*time.Second, func() bool { return !reaches(outsider) })
		r.must(trusted.SetAttr(ctx, root, vault, cfs.SetMode, cfs.Attr{Mode: 0o711}))
		r.await("the new parent admits all", 10*time.Second, func() bool { return reaches(outsider) })
	})
}

func TestGrantKeepsTheUserQuotasAboveIt(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		w.protectTeams(ctx)
		w.must(w.steady[0].writeAs(ctx, member, entry{w.other, "outside"}, 400<<10))
		w.must(w.steady[0].writeAs(ctx, member, entry{w.dir, "before"}, 400<<10))
		m := w.newTenant(w.grant(teamGrant()))
		w.wantKind("write beyond the quota", m.writeAs(ctx, member, entry{w.dir, "large"}, 400<<10), cfs.QuotaExceeded)
		w.must(m.writeAs(ctx, member, entry{w.dir, "small"}, 100<<10))
		if u, err := w.steady[1].client.UsageOf(ctx, w.dir, cfs.OwnerUser, member.UID); err != nil || u.Owner.Bytes != 900<<10 {
			w.violated("the usage is %+v: %v", u, err)
		}

		// A later quota counts the files of the volumes that inherit it.
		inner := m.mkdir(w.dir, "inner")
		w.must(m.writeFile(ctx, inner, "f", 0, []byte("data")))
		w.succeeds(w.Admin.CreateGrant(ctx, admin.Grant{Name: "inner", ReadWrite: []string{"/teams/own/inner"}}))
		w.must(w.Admin.SetOwnerQuota(ctx, "/teams/own", cfs.OwnerQuota{Kind: cfs.OwnerGroup, ID: 7, Quota: cfs.Quota{Inodes: 1}}, admin.Options{Wait: true}))
		w.checkConsistency()
		w.succeeds(w.Admin.RemoveGrant(ctx, "team"))
		w.succeeds(w.Admin.RemoveVolume(ctx, "/teams/own", admin.Options{Wait: true}))
		w.must(w.steady[0].Unlink(ctx, root, inner, "f"))
		w.checkConsistency()
	})
}

func TestStatusReportsOlderAndMovedGrants(t *testing.T) {
	p := threeServers()
	p.TLS, p.Library, p.Level = true, true, cfs.LevelTenants
	simulate(t, p, func(r *run) {
		w, ctx := newTeams(r.sites[0]), within(settleTimeout)
		top := w.protectTeams(ctx)
		w.grant(admin.Grant{Name: "team", ReadWrite: []string{"/teams/own"}})
		w.wantWarnings("grant", `opens "/teams/own" to users whom "/teams" excludes`, `quotas of "/" do not apply`)
		r.must(w.steady[0].SetAttr(ctx, root, w.dir, cfs.SetMode|cfs.SetGID, cfs.Attr{Mode: 0o770, GID: member.GID}))
		r.must(w.Admin.SetOwnerQuota(ctx, "/teams/own", cfs.OwnerQuota{Kind: cfs.OwnerUser, ID: cfs.DefaultOwner, Quota: cfs.Quota{Bytes: 1 << 20}}, admin.Options{Wait: true}))
		w.wantWarnings("grant")

		r.must(w.steady[0].Rename(ctx, root, top, "own", top, "old", 0))
		r.must(w.steady[0].client.SyncAll(ctx))
		w.wantWarnings("grant", `see at "/teams/own" what is now "/teams/old"`)
	})
}

func TestCloneOfADeletedVolumeStaysShared(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		token, writer := w.grant(teamGrant()), w.newMount()
		v, err := w.Admin.CreateVolume(ctx, "/teams/own/source", cfs.Quota{}, admin.Options{Wait: true})
		w.must(err)
		from, clone := entry{v.Ino, "f"}, &sample{entry: entry{w.dir, "clone"}, data: content(1, 0, 200_000)}
		w.must(writer.writeFile(ctx, from.dir, from.name, 0, content(1, 0, 400_000)))
		w.must(writer.clone(ctx, from, clone.entry, uint64(len(clone.data))))
		w.must(writer.Unlink(ctx, root, from.dir, from.name))
		w.must(writer.Rmdir(ctx, root, w.dir, "source"))
		w.must(writer.client.SyncAll(ctx))
		before, _ := w.firstExtent(ctx, clone.entry)
		w.must(clone.check(ctx, w.newTenant(token).mount))
		if after, ok := w.firstExtent(ctx, clone.entry); !ok || after.Stripe != before.Stripe || after.Len == uint64(after.StripeLen) {
			w.violated("the clone was in %+v, and is in %+v", before, after)
		}
	})
}

func TestOwnerOverQuotaCannotGrow(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		w.protectTeams(ctx)
		m := w.steady[0]
		w.must(m.writeAs(ctx, member, entry{w.dir, "full"}, 1<<20))
		w.must(m.writeAs(ctx, member, entry{w.dir, "mapped"}, 0))
		mapped, err := m.resolve(ctx, "/teams/own/mapped")
		w.must(err)
		resize := func(size uint64) error { return m.SetAttr(ctx, member, mapped.Ino, cfs.SetSize, cfs.Attr{Size: size}) }
		w.must(resize(1 << 20))

		f, err := m.client.Open(ctx, mapped.Ino, os.O_WRONLY)
		w.must(err)
		stored := context.WithValue(ctx, client.OriginKey{}, &client.Origin{Opened: time.Now(), Deferred: true})
		w.succeeds(f.Write(stored, content(2, 0, 1<<20), 0))
		w.wantKind("extend", resize(2<<20), cfs.QuotaExceeded)
		w.must(f.Close(ctx))
		for _, other := range w.steady[:2] {
			w.wantKind("create", other.writeAs(ctx, member, entry{w.dir, "new"}, 0), cfs.QuotaExceeded)
		}
		w.must(m.writeAs(ctx, outsider, entry{w.dir, "other"}, 100))
		w.must(resize(0))
		w.must(m.client.SyncAll(ctx))
		w.must(m.writeAs(ctx, member, entry{w.dir, "new"}, 0))
	})
}

func TestChgrpMustFitTheGroupsQuota(t *testing.T) {
	withTeams(t, func(ctx context.Context, w *teams) {
		const group = 3000
		w.must(w.steady[0].SetAttr(ctx, root, w.dir, cfs.SetMode, cfs.Attr{Mode: 0o777}))
		m, user := w.steady[0], cfs.Cred{UID: 1001, GID: 1001, Groups: []uint32{group}}
		w.must(w.Admin.SetOwnerQuota(ctx, "/", cfs.OwnerQuota{Kind: cfs.OwnerGroup, ID: group, Quota: cfs.Quota{Bytes: 1 << 20}}, admin.Options{Wait: true}))
		copyAs := func(name string, setter cfs.Cred) error {
			f, err := m.OpenAt(ctx, user, w.dir, name, os.O_WRONLY|os.O_CREATE)
			w.must(err)
			w.succeeds(f.WriteAt(ctx, content(1, 0, 600<<10), 0))
			a, err := f.Attr(ctx)
			w.must(err)
			return errors.Join(m.SetAttr(ctx, setter, a.Ino, cfs.SetGID, cfs.Attr{GID: group}), f.Close(ctx))
		}
		w.must(copyAs("first", user))
		w.wantKind("chgrp", copyAs("second", user), cfs.QuotaExceeded)
		w.must(copyAs("third", root))
	})
}
