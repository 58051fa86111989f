package admincmd

import (
	"testing"

	"github.com/claudefs/claudefs/admin/fsck"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestFsckReleasesHeldReclaim(t *testing.T) {
	unreadable := func(f *fake, _ cfs.StripeID) { f.shards = f.shards[3:] }
	for _, c := range []struct {
		name   string
		change func(*fake, cfs.StripeID)
		flags  []string
		want   fsck.ReclaimState
	}{
		{"clean", func(*fake, cfs.StripeID) {}, nil, fsck.ReclaimReleased},
		{"not held", func(f *fake, _ cfs.StripeID) { f.m.Settings.ReclaimHeld = false }, nil, ""},
		{"unreferenced shard", func(f *fake, _ cfs.StripeID) {
			f.put(dev("1/1"), cfs.StripeID{Session: 9, Counter: 3}, 1, 1, 3, 4096)
		}, nil, fsck.ReclaimReleased},
		{"silent server", func(f *fake, _ cfs.StripeID) { f.srvs[3].Close() }, nil, fsck.ReclaimHeld},
		{"unreadable", unreadable, nil, fsck.ReclaimHeld},
		{"unreadable and forced", unreadable, []string{"--release-reclaim"}, fsck.ReclaimReleased},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			f, stripe := fsckFake(t)
			f.m.Settings.ReclaimHeld = true
			released := false
			f.onAdmin = func(_ cfs.NodeID, r *wirepb.Admin) (*wirepb.AdminReply, error) {
				released = released || wire.Verb(r.Verb) == wire.VerbReclaimRelease
				return &wirepb.AdminReply{}, nil
			}
			c.change(f, stripe)
			_, doc := f.fsck(c.flags...)
			f.mu.Lock()
			defer f.mu.Unlock()
			if doc.Reclaim != c.want || released != (c.want == fsck.ReclaimReleased) {
				t.Errorf("reclaim is %q (release requested: %v), want %q; faults: %+v", doc.Reclaim, released, c.want, doc.Faults)
			}
		})
	}
}
