package raftmeta

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// benchTree is a cluster of three voters with a bulk-loaded tree.
type benchTree struct {
	*cluster
	tree    fsm.BulkTree
	dirs    []cfs.Ino
	rng     *rand.Rand
	created int
}

func newBenchTree(b *testing.B, dirs, perDir int) *benchTree {
	root := b.TempDir()
	dirOf := func(id cfs.NodeID) string { return filepath.Join(root, fmt.Sprint(id)) }
	t := &benchTree{rng: rand.New(rand.NewPCG(1, 2)), tree: fsm.BulkTree{Dirs: dirs, PerDir: perDir, List: "list",
		Dir: func(i int) string { return fmt.Sprintf("d%06d", i) }, File: func(i int) string { return fmt.Sprintf("f%06d", i) }}}
	if err := BulkLoad([]string{dirOf(1), dirOf(2), dirOf(3)}, "test", t.tree); err != nil {
		b.Fatal(err)
	}
	t.cluster = newCluster(b, 3, func(cfg *Config) { cfg.Dir, cfg.SegmentBytes, cfg.CacheBytes = dirOf(cfg.NodeID), 64<<20, 0 })
	for i := range dirs {
		t.dirs = append(t.dirs, t.mustQuery(cfs.Query{Kind: cfs.QueryLookup, Dir: cfs.RootIno, Name: t.tree.Dir(i)}).Attr.Ino)
	}
	return t
}

// create commits commands that each create batch files in a random directory, and returns the time.
func (t *benchTree) create(commands, batch int) time.Duration {
	s := t.session()
	defer t.endSession(s)
	start := time.Now()
	for seq := range uint64(commands) {
		cmd, dir := &cfs.Command{Session: s, Seq: seq + 1, LowWater: seq + 1}, t.dirs[t.rng.IntN(len(t.dirs))]
		for range batch {
			t.created++
			cmd.Ops = append(cmd.Ops, cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: fmt.Sprint("new", t.created), Attr: cfs.Attr{Mode: cfs.ModeRegular | 0o644}})
		}
		if r, err := t.command(cmd); err != nil || r.Kind != cfs.KindOK {
			t.t.Fatalf("create: %v %+v", err, r)
		}
	}
	return time.Since(start)
}

// read looks up random files and their extents, and returns the time.
func (t *benchTree) read(files int) time.Duration {
	start := time.Now()
	for range files {
		a := t.mustQuery(cfs.Query{Kind: cfs.QueryLookup, Dir: t.dirs[t.rng.IntN(len(t.dirs))], Name: t.tree.File(t.rng.IntN(t.tree.PerDir))})
		t.mustQuery(cfs.Query{Kind: cfs.QueryExtents, Ino: a.Attr.Ino, End: cfs.MaxFileSize})
	}
	return time.Since(start)
}

// BenchmarkSnapshotOfMillionFiles measures the request that "cfs admin snapshot create" sends.
func BenchmarkSnapshotOfMillionFiles(b *testing.B) {
	t := newBenchTree(b, 1000, 1000)
	var slowest time.Duration
	for b.Loop() {
		start := time.Now()
		t.volumeOp(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
		slowest = max(slowest, time.Since(start))
		b.StopTimer()
		t.volumeOp(cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: cfs.RootIno, Name: "s"})
		b.StartTimer()
	}
	b.ReportMetric(slowest.Seconds()*1e3, "slowest-ms")
}

// BenchmarkHundredSnapshots runs the same load on two clusters in alternating rounds. It reports
// the time with 100 snapshots, each of which holds changes, divided by the time without any.
func BenchmarkHundredSnapshots(b *testing.B) {
	trees := [2]*benchTree{newBenchTree(b, 100, 1000), newBenchTree(b, 100, 1000)}
	for i := range 100 {
		trees[0].create(4, 8)
		trees[1].create(4, 8)
		trees[1].volumeOp(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: fmt.Sprint("s", i)})
	}
	loads := map[string]func(*benchTree) time.Duration{
		"read-ratio":           func(t *benchTree) time.Duration { return t.read(200) },
		"create-ratio":         func(t *benchTree) time.Duration { return t.create(50, 1) },
		"batched-create-ratio": func(t *benchTree) time.Duration { return t.create(10, 64) },
	}
	spent := [2]map[string]time.Duration{{}, {}}
	for round := 0; b.Loop(); round++ {
		for name, load := range loads {
			for _, i := range []int{round % 2, 1 - round%2} {
				spent[i][name] += load(trees[i])
			}
		}
	}
	for name := range loads {
		b.ReportMetric(float64(spent[1][name])/float64(spent[0][name]), name)
	}
}
