package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// newSearchHarness returns a state with a snapshot of each volume, and a deleted, newer snapshot of
// the root that has images from the first changed volumes. Each of those needs its own search.
func newSearchHarness(t testing.TB, volumes, changed int) *harness {
	h, s := newVolumesHarness(t)
	var dirs []cfs.Ino
	for i := range volumes {
		if i%1000 == 0 {
			s = h.open("test") // The harness acknowledges no replies, and a session retains few.
		}
		dirs = append(dirs, h.mkdir(s, cfs.RootIno, fmt.Sprint(i)))
		h.makeVolume(dirs[i])
		h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dirs[i], Name: "s"})
	}
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "deleted"})
	for _, dir := range dirs[:changed] {
		h.do(s, cfs.Op{Kind: cfs.OpSetAttr, Ino: dir, Mask: cfs.SetMode})
	}
	h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "kept"})
	h.do(0, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: cfs.RootIno, Name: "deleted"})
	return h
}

// reapRows returns the rows that one OpReap scans in a copy of the state.
func (h *harness) reapRows() int {
	kv := &scanCounter{KV: h.kv.clone()}
	if _, err := new(Machine).Apply(kv, h.index+1, 1, &cfs.Command{Ops: []cfs.Op{{Kind: cfs.OpReap}}}); err != nil {
		h.t.Fatal(err)
	}
	return kv.rows
}

func TestSearchesOfOneCommandShareTheSnapshots(t *testing.T) {
	const volumes, changed = 200, 50
	if rows := newSearchHarness(t, volumes, changed).reapRows(); rows > 4*volumes {
		t.Errorf("one OpReap scanned %d rows, with %d snapshots", rows, volumes)
	}
}

func TestSnapshotIndexAgreesWithScan(t *testing.T) {
	h, s := newVolumesHarness(t)
	rng := rand.New(rand.NewPCG(3, 4))
	dirs := []cfs.Ino{cfs.RootIno}
	for i := range 8 {
		dirs = append(dirs, h.mkdir(s, dirs[rng.IntN(len(dirs))], fmt.Sprint(i)))
		h.makeVolume(dirs[i+1])
	}
	for i := range 30 {
		h.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: dirs[rng.IntN(len(dirs))], Name: fmt.Sprint(i)})
	}
	shared := inspect(h.kv)
	for range 5000 {
		// The last volume does not exist, so its covers include every snapshot.
		c := schema.Cover{Volume: cfs.VolumeID(rng.IntN(len(dirs) + 1)), Born: rng.Uint64N(h.index + 2), Died: rng.Uint64N(h.index + 2)}
		if got, want := shared.newestIn(c), inspect(h.kv).newestIn(c); got != want {
			t.Fatalf("cover %+v: snapshot %d, want %d", c, got, want)
		}
	}
	if shared.features().search.byVolume == nil {
		t.Error("the index was never built")
	}
}

func BenchmarkReapAmongSnapshots(b *testing.B) {
	for _, changed := range []int{1, imageBatch} {
		b.Run(fmt.Sprint("volumes=", changed), func(b *testing.B) {
			h, rows := newSearchHarness(b, cfs.MaxSnapshots/2, changed), 0
			for b.Loop() {
				rows = h.reapRows()
			}
			b.ReportMetric(float64(rows), "rows/op")
		})
	}
}
