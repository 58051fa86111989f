package perf

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/latency"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// archiveFilesPerDir, archiveMinBytes and archiveMaxBytes give the archive the shape of a source
	// tree. The logarithm of the file sizes is uniform.
	archiveFilesPerDir = 20
	archiveMinBytes    = 256
	archiveMaxBytes    = 64 << 10
	// backlogWriters each overwrite one file with backlogWriteBytes at a time. That is the largest
	// write whose bytes the journal holds itself.
	backlogWriters    = 16
	backlogWriteBytes = 16 << 10
)

// writeArchive writes a tar file with the given number of files.
func writeArchive(path string, files int, seed uint64) (err error) {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	w, rng, data := tar.NewWriter(f), rand.New(rand.NewPCG(seed, 0)), make([]byte, archiveMaxBytes)
	benchutil.Fill(data, seed)
	for i := 0; i < files && err == nil; i++ {
		size := int64(archiveMinBytes * math.Pow(archiveMaxBytes/archiveMinBytes, rng.Float64()))
		name := fmt.Sprintf("tree/%d/%d", i/archiveFilesPerDir, i)
		if err = w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: size, ModTime: time.Unix(1e9, 0)}); err == nil {
			_, err = w.Write(data[:size])
		}
	}
	return errors.Join(err, w.Close(), f.Close())
}

// untar unpacks the archive on site A and commits it.
func (b *replBench) untar(ctx context.Context) (Values, error) {
	begun := time.Now()
	if _, err := program(ctx, b.from, nil, "tar", "-xf", b.archive()); err != nil {
		return nil, err
	}
	root, err := os.Open(b.from)
	if err == nil {
		err = errors.Join(unix.Syncfs(int(root.Fd())), root.Sync(), root.Close())
	}
	return b.treeValues(time.Since(begun)), err
}

// lag creates small files at a fixed rate. It measures from the start of call, which is close or
// fsync, until a reader on site B gets the file's contents.
func (b *replBench) lag(ctx context.Context, call string) (Values, error) {
	b.sites.Conduit.SetDelay(lagDelay)
	defer b.sites.Conduit.SetDelay(0)
	dir, data := "lag-"+call, make([]byte, 4<<10)
	benchutil.Fill(data, b.cfg.Seed)
	if err := os.Mkdir(filepath.Join(b.from, dir), 0o755); err != nil {
		return nil, err
	}
	const interval = time.Second / lagFilesPerSecond
	called := make([]time.Time, time.Duration(b.cfg.Runtime)/interval)
	seen := make([]time.Time, len(called))
	g, groupCtx := errgroup.WithContext(ctx)
	g.Go(func() error {
		for i := range seen {
			if err := awaitContents(groupCtx, filepath.Join(b.to, dir, fmt.Sprint(i)), data, time.Millisecond); err != nil {
				return err
			}
			seen[i] = time.Now()
		}
		return nil
	})
	// Each file has its own goroutine, so that a slow call does not lower the rate.
	for i, begun := 0, time.Now(); i < len(called) && groupCtx.Err() == nil; i++ {
		time.Sleep(time.Until(begun.Add(time.Duration(i) * interval)))
		g.Go(func() error {
			f, err := os.Create(filepath.Join(b.from, dir, fmt.Sprint(i)))
			if err != nil {
				return err
			}
			_, err = f.Write(data)
			if called[i] = time.Now(); err == nil && call == "fsync" {
				err = f.Sync()
			}
			return errors.Join(err, f.Close())
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	var h latency.Histogram
	for i := range seen {
		h.Record(max(0, seen[i].Sub(called[i])), 1)
	}
	keepLatencies(ctx, &h)
	return Values{P50: micros(h.Quantile(0.5)), P99: micros(h.Quantile(0.99))}, nil
}

// bulk times the transfer of a large file that was written while replication was paused.
func (b *replBench) bulk(ctx context.Context, delay time.Duration) (Values, error) {
	b.sites.Conduit.SetDelay(delay)
	defer b.sites.Conduit.SetDelay(0)
	name, block := fmt.Sprint("bulk-", delay), make([]byte, largeBytes)
	benchutil.Fill(block, b.cfg.Seed+uint64(delay))
	took, err := b.timeBacklog(ctx, func() error {
		return writeBlocks(filepath.Join(b.from, name), block, int(b.cfg.BulkBytes/largeBytes))
	})
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(filepath.Join(b.to, name))
	if err != nil {
		return nil, err
	}
	if info.Size() != int64(b.cfg.BulkBytes) {
		return nil, cfs.Errorf("", cfs.Corrupt, "the file has %d bytes on site B, want %d", info.Size(), b.cfg.BulkBytes)
	}
	return Values{BytesPerSecond: float64(info.Size()) / took.Seconds(), Seconds: took.Seconds()}, nil
}

// backlog builds and drains a backlog, and returns the servers' memory.
func (b *replBench) backlog(ctx context.Context, sizeBytes int64) (Values, error) {
	if _, err := b.timeBacklog(ctx, func() error { return b.writeBacklog(ctx, sizeBytes) }); err != nil {
		return nil, err
	}
	return serverMemory(b.sites.A, b.sites.B)
}

// writeBacklog overwrites a few files on site A, so that only its journal grows.
func (b *replBench) writeBacklog(ctx context.Context, sizeBytes int64) error {
	return benchutil.Parallel(backlogWriters, func(worker int, stop *atomic.Bool) error {
		f, err := os.OpenFile(filepath.Join(b.from, fmt.Sprint("backlog-", worker)), os.O_CREATE|os.O_WRONLY|os.O_SYNC, 0o644)
		if err != nil {
			return err
		}
		data := make([]byte, backlogWriteBytes)
		for i := int64(worker); i*backlogWriteBytes < sizeBytes && err == nil && !stop.Load(); i += backlogWriters {
			benchutil.Fill(data, uint64(sizeBytes+i))
			_, err = f.WriteAt(data, 0)
			err = errors.Join(err, ctx.Err())
		}
		return errors.Join(err, f.Close())
	})
}

// serverMemory returns the highest peak of resident memory among the clusters' servers.
func serverMemory(clusters ...*cluster.Cluster) (Values, error) {
	var most int64
	for _, c := range clusters {
		for node := 1; node <= c.Nodes(); node++ {
			peak, err := benchutil.PeakMemory(c.PID(node))
			if err != nil {
				return nil, err
			}
			most = max(most, peak)
		}
	}
	return Values{ServerMemory: float64(most)}, nil
}

// writeBlocks creates a file with count copies of block, and syncs it.
func writeBlocks(path string, block []byte, count int) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	for i := 0; i < count && err == nil; i++ {
		_, err = f.Write(block)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// awaitContents polls a file until it exists and holds want.
func awaitContents(ctx context.Context, path string, want []byte, interval time.Duration) error {
	for begun := time.Now(); time.Since(begun) < replicationTimeout; {
		got, err := os.ReadFile(path)
		if err == nil && bytes.Equal(got, want) {
			return nil
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := pause(ctx, interval); err != nil {
			return err
		}
	}
	return cfs.Errorf("wait for "+path, cfs.Timeout, "not replicated after %v", replicationTimeout)
}
