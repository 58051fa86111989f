package stream

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// BenchmarkBacklog applies a backlog in which one file is overwritten after every hundred others.
func BenchmarkBacklog(b *testing.B) {
	for _, files := range []int{2_000, 10_000} {
		b.Run(fmt.Sprint(files), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				from, to := newPair(b)
				for round := range files / 100 {
					from.writeBlocks("hot", 0, 1, byte(round))
					from.each(100, fmt.Sprint("write ", round, "-%d x"))
				}
				commands := to.status().Inbox.Serial
				b.StartTimer()
				to.pullAll()
				to.catchUp()
				b.ReportMetric(float64(to.status().Inbox.Serial-commands), "commands")
				b.ReportMetric(float64(from.readFrom/blockBytes), "versions")
			}
		})
	}
}

// BenchmarkSurvey has the worst case: random writes to a large file, whose runs never fit again.
func BenchmarkSurvey(b *testing.B) {
	const writes, blocks, block = 50_000, 20_000, 4096
	rng, q := rand.New(rand.NewPCG(1, 1)), &queue{}
	for position := range uint64(writes) {
		x := cfs.Extent{Off: block * rng.Uint64N(blocks), Len: block, Kind: cfs.ExtentStripe}
		change := []repl.Inode{{Ino: 2, Content: &repl.Content{Cut: repl.NoCut, Size: 1 << 40, Extents: []cfs.Extent{x}}}}
		r := &record{writes: []*write{{inode: &change[0]}}}
		r.entries = []*entry{{Entry: repl.Entry{Inodes: change}, record: r, position: position, last: true}}
		q.push([]*record{r})
	}
	for b.Loop() {
		q.survey()
	}
}
