package client

import (
	"sync"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// The reply to a rename does not say which inode has moved. If another client replaces the source
// while the rename is in flight, the new name must not resolve to the inode that was cached.
func TestRenameOfAReplacedSource(t *testing.T) {
	for _, cached := range []string{"entry", "listing"} {
		runInBubble(t, cached, func(t *testing.T) {
			b, ctx := newBed(t, 3), t.Context()
			old, replacement := b.existing(t, "log", cfs.ModeRegular), b.existing(t, "next", cfs.ModeRegular)
			c, _ := b.mountLeased(t)
			c.shares.Store(true)
			eventually(t, "both names are cached", func() bool {
				if cached == "listing" {
					names(t, c, cfs.RootIno)
				} else {
					_, err := c.Lookup(ctx, cfs.RootIno, "log")
					must(t, err)
					_, err = c.Lookup(ctx, cfs.RootIno, "private")
					wantKind(t, err, cfs.NotFound)
				}
				i, _ := c.cachedName(cfs.RootIno, "log")
				_, absent := c.cachedName(cfs.RootIno, "private")
				return i == old && absent
			})
			other := b.mount(t)
			var once sync.Once
			hook(&b.before, func(cmd *cfs.Command) {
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
			leased(t, c, old) // A cached entry is used only together with the attributes.
			if a, err := c.Lookup(ctx, cfs.RootIno, "private"); err != nil || a.Ino != replacement {
				t.Errorf("the new name resolves to inode %d (%v), want %d", a.Ino, err, replacement)
			}
		})
	}
}
