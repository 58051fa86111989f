package client_test

import (
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// The reply to a rename does not say which inode has moved. If another client replaces the source
// while the rename is in flight, the new name must not resolve to the inode that was cached.
func TestRenameOfAReplacedSource(t *testing.T) {
	for _, cached := range []string{"entry", "listing"} {
		runInBubble(t, cached, func(t *testing.T) {
			cl, ctx := newCluster(t, oneDevice), t.Context()
			old, replacement := cl.existing(t, "log", cfs.ModeRegular), cl.existing(t, "next", cfs.ModeRegular)
			c := cl.mount(t)
			testkit.Eventually(t, "both names are cached", func() bool {
				if cached == "listing" {
					names(t, c, cfs.RootIno)
				} else {
					_, err := c.Lookup(ctx, cfs.RootIno, "log")
					must(t, err)
					_, err = c.Lookup(ctx, cfs.RootIno, "private")
					wantKind(t, err, cfs.NotFound)
				}
				i, _ := client.CachedName(c, cfs.RootIno, "log")
				_, absent := client.CachedName(c, cfs.RootIno, "private")
				return i == old && absent
			})
			other := cl.mount(t)
			var once sync.Once
			cl.beforeCommand.set(func(cmd *cfs.Command) {
				if cmd.Session != c.Session() || cmd.Ops[0].Kind != cfs.OpRename {
					return
				}
				once.Do(func() {
					if err := other.Rename(ctx, me, cfs.RootIno, "next", cfs.RootIno, "log", cfs.RenameExchange); err != nil {
						t.Error(err)
					}
				})
			})
			must(t, c.Rename(ctx, me, cfs.RootIno, "log", cfs.RootIno, "private", 0))
			cacheAttr(t, c, old) // A cached entry is used only together with the attributes.
			if a, err := c.Lookup(ctx, cfs.RootIno, "private"); err != nil || a.Ino != replacement {
				t.Errorf("the new name resolves to inode %d (%v), want %d", a.Ino, err, replacement)
			}
		})
	}
}
