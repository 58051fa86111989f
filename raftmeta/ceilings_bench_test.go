package raftmeta

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// The work of BenchmarkApplyThread.
const (
	threadItems      = 100_000 // files or stripes
	threadBatch      = 64      // files in a command
	threadStripes    = 8       // stripes in a command
	threadStripeSize = 4 << 20
)

// BenchmarkApplyThread reports the CPU time that a voter's apply thread spends on one file or
// stripe. Its inverse is the ceiling of a cluster, because more cores do not raise it.
// BenchmarkApplyFile measures creates.
func BenchmarkApplyThread(b *testing.B) {
	for _, work := range []struct {
		name    string
		prepare func(*workbench) (run func())
	}{
		{"stripe", prepareStripes},
		{"atime", prepareFirstReads},
		{"remove", func(w *workbench) func() { w.smallFiles(); return w.removeSmallFiles }},
		{"remove-in-snapshot", prepareRemovalInSnapshot},
	} {
		b.Run(work.name, func(b *testing.B) {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			var spent time.Duration
			for b.Loop() {
				w := newWorkbench(b, cfs.MaxLevel)
				run := work.prepare(w)
				start := w.threadTime()
				run()
				spent += w.threadTime() - start
			}
			b.ReportMetric(float64(spent.Microseconds())/float64(b.N*threadItems), "thread-us/item")
		})
	}
}

// inBatches applies operations in commands of threadBatch.
func (w *workbench) inBatches(ops []cfs.Op) {
	for batch := range slices.Chunk(ops, threadBatch) {
		w.do(batch...)
	}
}

// smallFiles creates files with 100 bytes of inline data each.
func (w *workbench) smallFiles() (inos []cfs.Ino) {
	w.do(cfs.Op{Kind: cfs.OpSetInlineLimit, Index: 1 << 40})
	data := []cfs.Extent{{Len: 100, Kind: cfs.ExtentInline, Inline: make([]byte, 100)}}
	for batch := range slices.Chunk(w.createOps(threadItems, cfs.ModeRegular), threadBatch) {
		first := len(inos)
		for _, r := range w.do(batch...) {
			inos = append(inos, r.Attr.Ino)
		}
		w.do(onEach(inos[first:], cfs.Op{Kind: cfs.OpWrite, Extents: data})...)
	}
	return inos
}

func (w *workbench) removeSmallFiles() {
	w.inBatches(opsOf(threadItems, func(i int) cfs.Op {
		return cfs.Op{Kind: cfs.OpUnlink, Dir: w.dir, Name: fmt.Sprint(i)}
	}))
	w.reapAll()
}

func prepareStripes(w *workbench) func() {
	ino := w.files(1, 0)[0]
	return func() {
		for first := 0; first < threadItems; first += threadStripes {
			w.do(w.writeOp(ino, first, threadStripes, threadStripeSize))
		}
	}
}

func prepareFirstReads(w *workbench) func() {
	read := cfs.Op{Kind: cfs.OpSetAttr, Mask: cfs.SetRelatime, Attr: cfs.Attr{AtimeNS: 1e9}}
	ops := onEach(w.smallFiles(), read)
	return func() { w.inBatches(ops) }
}

func prepareRemovalInSnapshot(w *workbench) func() {
	w.smallFiles()
	w.do(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
	return func() {
		w.removeSmallFiles()
		w.do(cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: cfs.RootIno, Name: "s"})
		w.reapAll()
	}
}
