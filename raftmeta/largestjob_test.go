package raftmeta

import (
	"flag"
	"runtime"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

var jobExtents = flag.Int("job.extents", 1<<16, "extents of the file in BenchmarkLargestJob; its trees have an eighth as many files")

// punch divides a hole as the client does.
func (w *workbench) punch(ino cfs.Ino, off, n uint64) {
	op := cfs.Op{Kind: cfs.OpWrite, Ino: ino, Flags: cfs.WriteDivisible, Extents: []cfs.Extent{{Off: off, Len: n, Kind: cfs.ExtentHole}}}
	switch kind := w.try(op).Kind; kind {
	case cfs.KindOK:
	case cfs.TooBig:
		w.punch(ino, off, n/2)
		w.punch(ino, off+n/2, n-n/2)
	default:
		w.tb.Fatal(kind)
	}
}

// clone returns a new file that shares all extents of another.
func (w *workbench) clone(from cfs.Ino, name string) cfs.Ino {
	to := w.do(createOp(name))[0].Attr.Ino
	for q := (cfs.Query{Kind: cfs.QueryExtents, Ino: from, End: cfs.MaxFileSize, Limit: cfs.MaxCommandExtents}); ; {
		a := readBench(w, func(r fsm.Reader) (*cfs.Answer, error) { return fsm.Read(r, &q) })
		w.do(cfs.Op{Kind: cfs.OpWrite, Ino: to, Extents: a.Extents})
		if !a.More {
			return to
		}
		q.Off = a.Extents[len(a.Extents)-1].End()
	}
}

// BenchmarkLargestJob reports the longest step, in CPU time, of work that takes many commands.
// Unlike counted rows, that includes what the store spends on rows that earlier steps deleted.
func BenchmarkLargestJob(b *testing.B) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for b.Loop() {
		w := newWorkbench(b, cfs.MaxLevel)
		job := func(name string, run func()) {
			w.longest = 0
			run()
			w.reapAll()
			b.ReportMetric(w.longest.Seconds()*1e3, name+"-ms")
		}
		file := w.files(1, *jobExtents)[0]
		var cloned cfs.Ino
		job("clone", func() { cloned = w.clone(file, "a") })
		job("punch", func() { w.punch(cloned, 0, cfs.MaxFileSize) })
		cloned = w.clone(file, "b")
		job("truncate", func() { w.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: cloned, Mask: cfs.SetSize, Attr: cfs.Attr{Size: 1}}) })
		job("remove", func() { w.do(w.onNames(1, cfs.Op{Kind: cfs.OpUnlink})...) })

		files := w.files(*jobExtents/8, 1)
		job("relabel", func() { w.do(cfs.Op{Kind: cfs.OpSetVolume, Ino: w.dir, Exclusive: true}) })
		job("snapshot", func() { w.do(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: w.dir, Name: "s"}) })
		w.do(onEach(files, lockOps(0, 1)[0])...)
		job("unlink", func() { w.do(w.onNames(len(files), cfs.Op{Kind: cfs.OpUnlink, Hold: true})...) })
		job("end-session", func() { w.do(cfs.Op{Kind: cfs.OpExpireSession, Sess: w.session}) })
		job("expire-snapshot", func() { w.do(cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: w.dir, Name: "s"}) })
	}
}
