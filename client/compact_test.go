package client_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestPacksAreCompactedUnderRollingSnapshots(t *testing.T) {
	testkit.Bulk(t)
	inBubble(t, func(t *testing.T) {
		const files, every = 40, 10
		cl := newCluster(t, sixDevices).withoutHooks()
		c, dir := cl.mountWriteBehind(t)
		other, ctx := cl.mount(t), t.Context()
		snapshot := func(kind cfs.OpKind, name string) cfs.Ino {
			var reply wirepb.Reply
			cl.call(wire.OpVolumes, wire.CommandToPB(&cfs.Command{Ops: []cfs.Op{{Kind: kind, Ino: dir, Name: name}}}), &reply)
			return cfs.Ino(reply.Results[0].Attr.Ino)
		}
		restripe := func() uint64 {
			before := counter(t, other, "restriped_bytes")
			must(t, other.Restripe(withTimeout(t, 5*time.Second), client.RestripeConfig{MinAge: time.Second, Idle: time.Second}))
			return counter(t, other, "restriped_bytes") - before
		}
		inos := ingest(t, c, dir, files)
		snapshot(cfs.OpCreateSnapshot, "monday")
		for i := range files {
			if i%every != 0 {
				must(t, c.Unlink(ctx, me, dir, fmt.Sprint(i)))
			}
		}
		tuesday := snapshot(cfs.OpCreateSnapshot, "tuesday")
		must(t, c.Unlink(ctx, me, dir, "0")) // Only the snapshots have it now.
		must(t, c.SyncAll(ctx))
		if moved := restripe(); moved != 0 {
			t.Errorf("moved %d bytes, although a snapshot uses all", moved)
		}

		snapshot(cfs.OpDeleteSnapshot, "monday")
		const kept = files / every * 110_000
		if moved := restripe(); moved != kept {
			t.Errorf("moved %d bytes, want each of the %d once", moved, kept)
		}
		var versions []cfs.Ino
		for i := 0; i < files; i += every {
			checkIn(t, other, tuesday, fmt.Sprint(i), sample(i))
			if versions = append(versions, inos[i].InSnapshot(tuesday.SnapshotSlot())); i > 0 {
				checkIn(t, c, dir, fmt.Sprint(i), sample(i))
				versions = append(versions, inos[i])
			}
		}
		stored := 0
		for _, size := range cl.stripesOf(versions) {
			stored += size
		}
		if stored != kept {
			t.Errorf("the files and the snapshot use %d bytes of stripes, want %d", stored, kept)
		}
	})
}
