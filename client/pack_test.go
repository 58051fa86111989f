package client_test

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// ingest creates files of 110 kB in a directory, one in each millisecond, and commits them.
func ingest(t *testing.T, c *client.Client, dir cfs.Ino, files int) (inos []cfs.Ino) {
	t.Helper()
	for i := range files {
		inos = append(inos, untar(t, c, dir, fmt.Sprint(i), sample(i)))
		time.Sleep(time.Millisecond)
	}
	must(t, c.SyncAll(t.Context()))
	return inos
}

func sample(i int) []byte { return randomBytes(uint64(i), 110_000) }

// stripesOf returns the size of each stripe that the files use.
func (cl *cluster) stripesOf(files []cfs.Ino) map[cfs.StripeID]int {
	sizes := map[cfs.StripeID]int{}
	for _, i := range files {
		for _, x := range cl.extents(i) {
			sizes[x.Stripe] = int(x.StripeLen)
		}
	}
	return sizes
}

func TestSmallFilesArePackedAndRepacked(t *testing.T) {
	testkit.Bulk(t)
	inBubble(t, func(t *testing.T) {
		const files = 100
		cl := newCluster(t, sixDevices).withoutHooks()
		c, dir := cl.mountWriteBehind(t)
		other := cl.mount(t)
		inos := ingest(t, c, dir, files)
		if puts, bytes := counter(t, c, "shards_put"), counter(t, c, "bytes_put"); puts > files/2 || bytes > files*110_000*152/100 {
			t.Errorf("%d puts of %d bytes for %d files", puts, bytes, files)
		}
		var kept []cfs.Ino
		for i := range files {
			if checkIn(t, other, dir, fmt.Sprint(i), sample(i)); i%3 == 0 { // Most of each stripe stays.
				must(t, c.Unlink(t.Context(), me, dir, fmt.Sprint(i)))
			} else {
				kept = append(kept, inos[i])
			}
		}
		must(t, other.Restripe(withTimeout(t, 5*time.Second), client.RestripeConfig{MinAge: time.Second, Idle: time.Second}))
		stored, stripes := 0, cl.stripesOf(kept)
		for _, size := range stripes {
			stored += size
		}
		if moved := counter(t, other, "restriped_windows"); stored != len(kept)*110_000 || len(stripes) > 4 || moved != uint64(len(kept)) {
			t.Errorf("%d files take %d bytes in %d stripes, after %d moves", len(kept), stored, len(stripes), moved)
		}
		for i := 1; i < files; i += 3 {
			checkIn(t, c, dir, fmt.Sprint(i), sample(i))
		}
	})
}

func TestPacksDoNotMixVolumes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, sixDevices)
		dirs := []cfs.Ino{cl.existing(t, "plain", cfs.ModeDir|0o777), cl.existing(t, "volume", cfs.ModeDir|0o777)}
		cl.call(wire.OpVolumes, wire.CommandToPB(&cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpSetVolume, Ino: dirs[1], Exclusive: true}}}), &wirepb.Reply{})
		c := cl.mount(t, writeBehind)
		testkit.Eventually(t, "inode numbers", func() bool { return client.HasInodeNumbers(c) })
		for i := range dirs { // The client leases the new directories.
			a, err := c.Create(t.Context(), me, dirs[i], "d", cfs.ModeDir|0o755, 0, "", true)
			must(t, err)
			dirs[i] = a.Ino
		}
		var inos [2][]cfs.Ino
		for i := range 8 {
			inos[i%2] = append(inos[i%2], untar(t, c, dirs[i%2], fmt.Sprint(i), sample(i)))
		}
		must(t, c.SyncAll(t.Context()))
		if a, b := cl.stripesOf(inos[0]), cl.stripesOf(inos[1]); len(a) != 1 || len(b) != 1 || maps.Equal(a, b) {
			t.Errorf("the volumes use the stripes %v and %v", a, b)
		}
	})
}

func TestPackOutlastsFullDevices(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, sixDevices)
		c, dir := cl.mountWriteBehind(t)
		for i := range 3 {
			untar(t, c, dir, fmt.Sprint(i), sample(i))
		}
		cl.setFull(true)
		wantKind(t, c.SyncAll(t.Context()), cfs.NoSpace)
		must(t, c.Unlink(t.Context(), me, dir, "1"))
		cl.setFull(false)
		other := cl.mount(t)
		checkIn(t, other, dir, "0", sample(0))
		checkIn(t, other, dir, "2", sample(2))
	})
}
