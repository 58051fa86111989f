package perf

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/latency"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// peerThreads is how many threads make small files at the same time, after one alone.
const peerThreads = 8

// largeSequence writes a large file, and reads it cold.
func (b *peerBench) largeSequence() peerSequence {
	cold := func(s peerStep) peerStep {
		s.cold = true
		s.prepare = func(_ context.Context, d *peerDir) error { return dropCached(d.join(dataFile)) }
		return s
	}
	read := func(ctx context.Context, d *peerDir) (Values, error) { return readFile(ctx, d.join(dataFile)) }
	large := Labels{"bs": sizeText(largeBytes)}
	buffered := Labels{"op": ShapeRandRead, "bs": sizeText(smallBytes), "depth": "1", "state": "buffered"}
	steps := []peerStep{
		{labels: large.with("op", ShapeWrite), metric: BytesPerSecond, writes: true, run: b.writeLarge},
		cold(peerStep{labels: large.with("op", ShapeRead), metric: BytesPerSecond, run: read}),
		cold(peerStep{labels: buffered, metric: IOPS, repeat: fixedTime, run: b.readBuffered}),
	}
	if b.fio != "" {
		steps = append(steps, cold(b.directStep(RandRead)))
	}
	return peerSequence{name: largeJobs, steps: steps}
}

// overwriteSequences write small blocks at random offsets. They can leave work that starts much
// later, such as compaction, so each has a new file, and they come last.
func (b *peerBench) overwriteSequences() (all []peerSequence) {
	synced := Labels{"op": ShapeSyncWrite, "bs": sizeText(smallBytes), "depth": "1", "sync": "fsync"}
	steps := []peerStep{{labels: synced, metric: IOPS, repeat: fixedTime, run: func(ctx context.Context, d *peerDir) (Values, error) {
		job := b.randomJob(d, RandWrite, 1)
		return syncedWrites(ctx, job.Path, job.SizeBytes, job.Seed, job.Runtime)
	}}}
	if b.fio != "" {
		steps = append(steps, b.directStep(RandWrite))
	}
	for _, step := range steps {
		step.writes = true
		step.prepare = func(ctx context.Context, d *peerDir) error {
			_, err := b.writeLarge(ctx, d)
			return err
		}
		all = append(all, peerSequence{name: overwriteJobs, steps: []peerStep{step}, last: true})
	}
	return all
}

func (b *peerBench) writeLarge(ctx context.Context, d *peerDir) (Values, error) {
	return writeFile(ctx, d.join(dataFile), int64(b.cfg.FileBytes), b.cfg.Seed+uint64(d.round))
}

// randomJob describes small operations on the large file.
func (b *peerBench) randomJob(d *peerDir, rw string, depth int) Job {
	return Job{
		Path: d.join(dataFile), SizeBytes: int64(b.cfg.FileBytes), BlockBytes: smallBytes, Depth: depth, RW: rw,
		Runtime: time.Duration(b.cfg.Runtime), Seed: b.cfg.Seed + uint64(d.round),
	}
}

// readBuffered uses pread, as most programs do. With io_uring, the kernel would retry a read from
// FUSE in a loop, and take the CPU from the daemon.
func (b *peerBench) readBuffered(ctx context.Context, d *peerDir) (Values, error) {
	job := b.randomJob(d, RandRead, 1)
	job.Buffered = true
	l, err := openPread(ctx, &job)
	if err != nil {
		return nil, err
	}
	v, err := drive(ctx, l.steps, smallBytes, job.Runtime)
	return v, errors.Join(err, l.close())
}

// directStep has fio queue direct operations.
func (b *peerBench) directStep(rw string) peerStep {
	labels := Labels{"op": rw, "bs": sizeText(smallBytes), "depth": strconv.Itoa(randDepth)}
	return peerStep{labels: labels, metric: IOPS, repeat: fixedTime, run: func(ctx context.Context, d *peerDir) (Values, error) {
		job := b.randomJob(d, rw, randDepth)
		job.EndSync = job.writes()
		run, err := fioTurn(job, b.rep)
		if err != nil {
			return nil, err
		}
		return run(ctx)
	}}
}

// nameSequences are those on small files. Each thread has a directory of its own, unless the row says shared.
func (b *peerBench) nameSequences() (all []peerSequence) {
	create := func(labels Labels, threads, dirs int, block []byte) peerStep {
		return peerStep{
			labels: labels.with("op", "create").with("depth", strconv.Itoa(threads)), metric: IOPS, writes: true,
			prepare: func(_ context.Context, d *peerDir) error { return makeDirs(d.path, dirs) },
			run: func(ctx context.Context, d *peerDir) (Values, error) {
				return createFiles(ctx, d.path, threads, dirs, b.cfg.Files, block)
			},
		}
	}
	// Those after create find what it has made.
	after := func(op string, files int, do func(path string) error) peerStep {
		return peerStep{labels: Labels{"op": op, "depth": "1"}, metric: IOPS, run: func(ctx context.Context, d *peerDir) (Values, error) {
			return eachFile(ctx, 1, files, func(_, i int) error { return do(filepath.Join(d.path, "0", strconv.Itoa(i))) })
		}}
	}
	const renamed = ".renamed"
	lstat := func(path string) error { _, err := os.Lstat(path); return err }
	fresh := after("stat", b.cfg.Files, lstat)
	fresh.repeat = alongside
	rename := after("rename", b.cfg.Files, func(path string) error { return os.Rename(path, path+renamed) })
	rename.writes = true
	unlink := after("unlink", b.cfg.Files, func(path string) error { return os.Remove(path + renamed) })
	unlink.writes = true

	// The older names are visited only a few times, so there are more of them.
	older := after("stat", peerThreads*b.cfg.Files, lstat)
	older.labels["state"] = "older"
	older.repeat = warm
	older.prepare = func(ctx context.Context, d *peerDir) error {
		err := makeDirs(d.path, 1)
		if err == nil {
			_, err = createFiles(ctx, d.path, peerThreads, 1, b.cfg.Files, nil)
		}
		return err
	}

	block := make([]byte, smallBytes)
	benchutil.Fill(block, b.cfg.Seed)
	for _, steps := range [][]peerStep{
		{create(Labels{}, 1, 1, nil), fresh, rename, unlink},
		{older},
		{create(Labels{}, peerThreads, peerThreads, nil)},
		{create(Labels{"state": "shared"}, peerThreads, 1, nil)},
		{create(Labels{"bs": sizeText(smallBytes), "sync": "fsync"}, peerThreads, peerThreads, block)},
	} {
		all = append(all, peerSequence{name: nameJobs, steps: steps, continuous: true})
	}
	return all
}

// makeDirs creates the directories for createFiles.
func makeDirs(dir string, dirs int) (err error) {
	for t := 0; t < dirs && err == nil; t++ {
		err = os.Mkdir(filepath.Join(dir, strconv.Itoa(t)), 0o755)
	}
	return err
}

// createFiles has each thread make n new files in one of so many directories below dir. With a
// block, each file gets it and is fsynced.
func createFiles(ctx context.Context, dir string, threads, dirs, n int, block []byte) (Values, error) {
	return eachFile(ctx, threads, n, func(t, i int) error {
		f, err := os.OpenFile(filepath.Join(dir, strconv.Itoa(t%dirs), strconv.Itoa(t*n+i)), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		if block != nil {
			_, err = f.Write(block)
			err = errors.Join(err, f.Sync())
		}
		return errors.Join(err, f.Close())
	})
}

// eachFile has each thread do something n times, and times each.
func eachFile(ctx context.Context, threads, n int, do func(thread, i int) error) (Values, error) {
	hists := make([]latency.Histogram, threads)
	begun := time.Now()
	err := benchutil.Parallel(threads, func(t int, stop *atomic.Bool) error {
		last := time.Since(begun)
		for i := range n {
			if ctx.Err() != nil {
				return cfs.E("measure", cfs.Canceled, context.Cause(ctx))
			}
			if stop.Load() {
				return nil
			}
			if err := do(t, i); err != nil {
				return cfs.E(fmt.Sprintf("file %d of thread %d", i, t), cfs.KindOf(err), err)
			}
			now := time.Since(begun)
			hists[t].Record(now-last, 1)
			last = now
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	elapsed := time.Since(begun)
	for i := range hists[1:] {
		hists[0].Merge(&hists[i+1])
	}
	return loadValues(&hists[0], 0, elapsed, usage{}), nil
}
