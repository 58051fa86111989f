package sim

import (
	"context"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/client"
)

func TestSnapshotLeaseEndsWithTheGrant(t *testing.T) {
	for name, revoke := range map[string]func(context.Context, *teams){
		"narrowed": func(ctx context.Context, w *teams) {
			w.succeeds(w.Admin.SetGrant(ctx, admin.Grant{Name: "team", ReadOnly: []string{"/teams/shared"}}))
		},
		"removed": func(ctx context.Context, w *teams) { w.succeeds(w.Admin.RemoveGrant(ctx, "team")) },
	} {
		t.Run(name, func(t *testing.T) {
			withTeams(t, func(ctx context.Context, w *teams) {
				const path = "/teams/own/.snapshots/old"
				want, m := w.treeAt(path), w.newTenant(w.grant(teamGrant()))
				top, err := m.resolve(ctx, path)
				w.must(err)
				lease := m.client.LeaseSnapshot(top.Ino)
				if got, err := m.readTree(ctx, path); err != nil || want.diff(got) != "" || lease.State() != client.SnapshotValid {
					w.violated("the leased snapshot differs: %v%s", err, want.diff(got))
				}
				revoke(ctx, w)
				time.Sleep(5 * time.Second)
				if _, err := m.client.Lookup(within(time.Second), top.Ino, "removed"); err == nil || lease.State() == client.SnapshotValid {
					w.violated("after the revocation, a lookup returns %v and the lease has state %d", err, lease.State())
				}
			})
		})
	}
}
