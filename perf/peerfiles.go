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

// fileWorks are those on one large file.
func (b *peerBench) fileWorks() []peerWork {
	large := Labels{"bs": sizeText(largeBytes)}
	works := []peerWork{
		{large.with("op", ShapeWrite), BytesPerSecond, func(ctx context.Context, d *peerDir) (Values, error) {
			if err := os.RemoveAll(d.join(dataFile)); err != nil {
				return nil, cfs.E("remove the previous file", cfs.KindOf(err), err)
			}
			return writeFile(ctx, d.join(dataFile), int64(b.cfg.FileBytes), b.cfg.Seed+uint64(d.round))
		}},
		{large.with("op", ShapeRead), BytesPerSecond, func(ctx context.Context, d *peerDir) (Values, error) {
			if err := dropCached(d.join(dataFile)); err != nil {
				return nil, err
			}
			return readFile(ctx, d.join(dataFile))
		}},
	}
	if b.fio != "" {
		works = append(works, b.randomWork(ShapeRandRead, true), b.randomWork(ShapeRandRead, false), b.randomWork(RandWrite, false))
	}
	labels := Labels{"op": ShapeSyncWrite, "bs": sizeText(smallBytes), "depth": "1", "sync": "fsync"}
	return append(works, peerWork{labels, IOPS, func(ctx context.Context, d *peerDir) (Values, error) {
		return syncedWrites(ctx, d.join(dataFile), int64(b.cfg.FileBytes), b.cfg.Seed+uint64(d.round), time.Duration(b.cfg.Runtime))
	}})
}

// randomWork is small operations on the large file, by fio: direct and queued, or one at a time through the page cache, which fio empties first.
func (b *peerBench) randomWork(rw string, buffered bool) peerWork {
	labels, depth := Labels{"op": rw, "bs": sizeText(smallBytes)}, randDepth
	if buffered {
		labels["state"], depth = "buffered", 1
	}
	labels["depth"] = strconv.Itoa(depth)
	return peerWork{labels, IOPS, func(ctx context.Context, d *peerDir) (Values, error) {
		run, err := fioTurn(Job{
			Path: d.join(dataFile), SizeBytes: int64(b.cfg.FileBytes), BlockBytes: smallBytes, Depth: depth, RW: rw, Buffered: buffered,
			Runtime: time.Duration(b.cfg.Runtime), Seed: b.cfg.Seed + uint64(d.round),
		}, b.rep)
		if err != nil {
			return nil, err
		}
		return run(ctx)
	}}
}

// nameWorks are those on small files. Each thread has a directory of its own, unless the row says shared.
func (b *peerBench) nameWorks() []peerWork {
	const one, many = "names", "many"
	work := func(op string, run func(ctx context.Context, d *peerDir) (Values, error)) peerWork {
		return peerWork{Labels{"op": op, "depth": "1"}, IOPS, run}
	}
	parallel := Labels{"op": "create", "depth": strconv.Itoa(peerThreads)}
	together := func(dirs int, block []byte) func(context.Context, *peerDir) (Values, error) {
		return func(ctx context.Context, d *peerDir) (Values, error) {
			v, err := createFiles(ctx, d.join(many), peerThreads, dirs, b.cfg.Files, block)
			return v, errors.Join(err, os.RemoveAll(d.join(many)))
		}
	}
	block := make([]byte, smallBytes)
	benchutil.Fill(block, b.cfg.Seed)
	name := func(d *peerDir, i int) string { return filepath.Join(d.path, one, "0", strconv.Itoa(i)) }
	// Those after create find what it has made.
	after := func(op string, do func(path string) error) peerWork {
		return work(op, func(ctx context.Context, d *peerDir) (Values, error) {
			return eachFile(ctx, 1, b.cfg.Files, func(_, i int) error { return do(name(d, i)) })
		})
	}
	const renamed = ".renamed"
	return []peerWork{
		work("create", func(ctx context.Context, d *peerDir) (Values, error) {
			return createFiles(ctx, d.join(one), 1, 1, b.cfg.Files, nil)
		}),
		after("stat", func(path string) error { _, err := os.Lstat(path); return err }),
		after("rename", func(path string) error { return os.Rename(path, path+renamed) }),
		after("unlink", func(path string) error { return os.Remove(path + renamed) }),
		{parallel, IOPS, together(peerThreads, nil)},
		{parallel.with("state", "shared"), IOPS, together(1, nil)},
		{parallel.with("bs", sizeText(smallBytes)).with("sync", "fsync"), IOPS, together(peerThreads, block)},
	}
}

// createFiles has each thread make n new files in one of so many directories below dir, which is
// made anew. With a block, each file gets it and is fsynced.
func createFiles(ctx context.Context, dir string, threads, dirs, n int, block []byte) (Values, error) {
	if err := os.RemoveAll(dir); err != nil {
		return nil, cfs.E("remove the previous files", cfs.KindOf(err), err)
	}
	for t := range dirs {
		if err := os.MkdirAll(filepath.Join(dir, strconv.Itoa(t)), 0o755); err != nil {
			return nil, cfs.E("create "+dir, cfs.KindOf(err), err)
		}
	}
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
