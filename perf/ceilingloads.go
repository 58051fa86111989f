package perf

import (
	"context"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/internal/ceiling"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
	"github.com/claudefs/claudefs/sdk"
)

// ceilingWorkload is one workload of BenchCeiling, with its implementation for each engine.
type ceilingWorkload struct {
	name      string
	ceilingOp string // labels the ceiling's row, which workloads may share
	small     bool   // 4 KiB operations for a fixed time, instead of the whole file in 1 MiB blocks
	writes    bool
	threads   int // of fio, each with its own part of the file; 0 for one

	ceiling func(context.Context, *ceiling.Cluster, time.Duration) (ceiling.Result, error)
	fio     string               // arguments for the mount's job
	sdk     func(*sdkLoad) error // nil if the workload has no SDK row
}

// ceilingWorkloads run in this order. The synced writes are last because they fragment the file.
var ceilingWorkloads = []ceilingWorkload{
	{
		name: ShapeWrite, ceilingOp: ShapeWrite, writes: true,
		ceiling: ceilingWrite, fio: "--rw=write --end_fsync=1", sdk: (*sdkLoad).write,
	},
	{name: ShapeRead, ceilingOp: ShapeRead, ceiling: ceilingRead, fio: "--rw=read", sdk: (*sdkLoad).read},
	{name: "directread", ceilingOp: ShapeRead, ceiling: ceilingRead, fio: "--rw=read --direct=1"},
	{name: "randread1", ceilingOp: "randread1", small: true, ceiling: ceilingRandomRead(1), fio: "--rw=randread --direct=1"},
	{
		name: "randread16", ceilingOp: "randread16", small: true,
		ceiling: ceilingRandomRead(randDepth), fio: "--rw=randread --direct=1 --ioengine=libaio --iodepth=16", sdk: (*sdkLoad).readRandomly,
	},
	{name: "threads16", ceilingOp: "randread16", small: true, threads: randDepth, ceiling: ceilingRandomRead(randDepth), fio: "--rw=randread --direct=1"},
	{name: "randread64", ceilingOp: "randread64", small: true, ceiling: ceilingRandomRead(64), fio: "--rw=randread --direct=1 --ioengine=libaio --iodepth=64"},
	{name: ShapeSyncWrite, ceilingOp: ShapeSyncWrite, small: true, writes: true, ceiling: ceilingCommit, fio: "--rw=randwrite --fsync=1"},
}

func ceilingWrite(ctx context.Context, c *ceiling.Cluster, _ time.Duration) (ceiling.Result, error) {
	return c.Write(ctx)
}

func ceilingRead(ctx context.Context, c *ceiling.Cluster, _ time.Duration) (ceiling.Result, error) {
	return c.Read(ctx)
}

func ceilingCommit(ctx context.Context, c *ceiling.Cluster, length time.Duration) (ceiling.Result, error) {
	return c.Commit(ctx, length)
}

func ceilingRandomRead(depth int) func(context.Context, *ceiling.Cluster, time.Duration) (ceiling.Result, error) {
	return func(ctx context.Context, c *ceiling.Cluster, length time.Duration) (ceiling.Result, error) {
		return c.RandomRead(ctx, depth, length)
	}
}

// creates reports whether the workload writes a new file. The others need an existing one.
func (w ceilingWorkload) creates() bool { return w.writes && !w.small }

// blockBytes returns the size of one operation.
func (w ceilingWorkload) blockBytes() int64 {
	if w.small {
		return smallBytes
	}
	return largeBytes
}

// outcome converts a result of the workload.
func (w ceilingWorkload) outcome(r ceiling.Result) outcome {
	return outcome{ops: int(r.Bytes / w.blockBytes()), bytes: r.Bytes, perByte: !w.small, elapsed: r.Elapsed}
}

// cpuTimes returns the CPU time of the client, and the sum of the servers' CPU times.
func cpuTimes(client int, servers []int) (clientCPU, serverCPU time.Duration, err error) {
	if serverCPU, err = benchutil.CPUTime(servers...); err == nil {
		clientCPU, err = benchutil.CPUTime(client)
	}
	return clientCPU, serverCPU, err
}

// sdkLoad is the input and the progress of one workload on an open file.
type sdkLoad struct {
	file      *sdk.File
	sizeBytes int64
	runtime   time.Duration
	block     []byte // largeBytes of random data
	order     []int  // a permutation of the file's 4 KiB blocks; only for small workloads

	doneBytes atomic.Int64
}

func newSDKLoad(cfg *CeilingConfig, w ceilingWorkload, seed uint64) *sdkLoad {
	l := &sdkLoad{sizeBytes: int64(cfg.FileBytes), runtime: time.Duration(cfg.Runtime), block: make([]byte, largeBytes)}
	benchutil.Fill(l.block, seed)
	if w.small {
		l.order = rand.New(rand.NewPCG(seed, 0)).Perm(int(l.sizeBytes / smallBytes))
	}
	return l
}

func (l *sdkLoad) write() error {
	for l.doneBytes.Load() < l.sizeBytes {
		n, err := l.file.Write(l.block)
		if err != nil {
			return err
		}
		l.doneBytes.Add(int64(n))
	}
	return l.file.Sync()
}

func (l *sdkLoad) read() error {
	for l.doneBytes.Load() < l.sizeBytes {
		n, err := io.ReadFull(l.file, l.block)
		if err != nil {
			return err
		}
		l.doneBytes.Add(int64(n))
	}
	return nil
}

// readRandomly reads each block at most once, so it ends early if the file is small.
func (l *sdkLoad) readRandomly() error {
	var next atomic.Int64
	start := time.Now()
	return benchutil.Parallel(randDepth, func(worker int, stop *atomic.Bool) error {
		p := l.block[worker*smallBytes:][:smallBytes]
		for i := next.Add(1) - 1; i < int64(len(l.order)); i = next.Add(1) - 1 {
			if _, err := l.file.ReadAt(p, int64(l.order[i])*smallBytes); err != nil {
				return err
			}
			l.doneBytes.Add(smallBytes)
			if stop.Load() || time.Since(start) >= l.runtime {
				break
			}
		}
		return nil
	})
}
