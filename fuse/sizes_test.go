package fuse

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/internal/kernelcache"
)

// One request reads the attributes without a lease, another mount appends, and a second request
// gets a lease. The first request then finds that lease. One of the two must drop the pages.
func TestLaterLeaseDoesNotCoverOlderPages(t *testing.T) {
	before := cfs.Attr{Ino: 2, Mode: cfs.ModeRegular, Gen: 1, Size: 100}
	after := before
	after.Gen, after.Size = 2, 200
	lease := client.Lease{Mark: 7}

	n := kernelcache.NewTable(1<<10).Lock(before.Ino, 0)
	defer n.Unlock()
	n.Open(false)
	n.Opened(&before, pageVersion(&before, &cfs.Attr{}, client.Lease{}))
	n.Fill()
	dropsPages := func(a *cfs.Attr) bool {
		u, _ := n.BeginSizeUpdate(0, true)
		n.PrepareSize(&u, a, pageVersion(a, &after, lease), kernelcache.UseSize, nil)
		return u.DropPages
	}
	if first, second := dropsPages(&before), dropsPages(&after); !first && !second {
		t.Error("the kernel gets the new size and keeps the old last page, so reads return zeros")
	}
}
