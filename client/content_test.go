package client_test

import (
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// contentWatcher is a client.ContentObserver.
type contentWatcher struct{ watcher }

func (*contentWatcher) ForgetAttrs(cfs.Ino)             {}
func (*contentWatcher) WriteBack(cfs.Ino)               {}
func (*contentWatcher) Advance(cfs.Ino, uint64, uint64) {}

func TestLateAttributeRecallKeepsNoContentLease(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice)
		i, c := cl.existing(t, "f", cfs.ModeRegular|0o644), cl.mount(t)
		c.Observe(&contentWatcher{})
		time.Sleep(time.Second)
		open(t, c, "f", unix.O_RDONLY)
		change := func(mask cfs.SetMask) {
			submit(t, cl.mount(t), cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: mask, Attr: cfs.Attr{Mode: 0o600, Size: 1}})
		}
		if change(cfs.SetMode); !c.LeasedPages(i) {
			t.Fatal("a chmod has ended the lease of the content")
		}
		cl.editWatch.set(func(r *wirepb.WatchReply) {
			if slices.ContainsFunc(r.Recalls, func(r *wirepb.Recall) bool { return r.Kind == uint32(wire.RecallAttr) }) {
				r.Recalls = append(r.Recalls, &wirepb.Recall{Id: 1, Kind: uint32(wire.RecallAttr), Ino: uint64(i), AttrsOnly: true})
			}
		})
		if change(cfs.SetSize); c.LeasedPages(i) {
			t.Error("the content counts as leased after its recall")
		}
	})
}
