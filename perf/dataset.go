package perf

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// The workloads of BenchDataset. The first two are jobs of package jobs.
const (
	shapeImages  = "images"
	shapeSamples = "samples"
	shapeRemove  = "remove"
	shapeStream  = "stream"
	shapeCache   = "cache"
)

var datasetShapes = []string{shapeImages, shapeSamples, shapeRemove, shapeStream, shapeCache}

// maxDatasetFiles limits DatasetConfig.Files.
const maxDatasetFiles = 10_000_000

// DatasetConfig configures BenchDataset.
type DatasetConfig struct {
	// Cfs is the path of the cfs binary.
	Cfs string `json:"-"`
	// Dir is a directory on the disk that holds the devices and the cache directory.
	Dir string `json:"-"`

	Shapes    []string    `json:"shapes"` // workloads; empty for all
	TLS       bool        `json:"tls"`
	Files     int         `json:"files"` // in each set of small files
	FileBytes units.Bytes `json:"file"`  // of the large file
	Rounds    int         `json:"rounds"`
	Seed      uint64      `json:"seed"`

	Progress Progress `json:"-"`
}

func (c *DatasetConfig) valid(int64) error {
	if err := checkSelection("--shape", "workload", c.Shapes, datasetShapes); err != nil {
		return err
	}
	small := selected(c.Shapes, shapeImages) || selected(c.Shapes, shapeSamples) || selected(c.Shapes, shapeRemove)
	if small && c.Files < 1 || c.Files > maxDatasetFiles {
		return cfs.Errorf("--files", cfs.Usage, "invalid value %d: want 1 to %d", c.Files, maxDatasetFiles)
	}
	if err := checkFileBytes(c.FileBytes); err != nil {
		return err
	}
	return checkRounds(c.Rounds)
}

func (c *DatasetConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	cfg.Cfs, cfg.Dir = g.cfg.Cfs, g.dir
	return BenchDataset(ctx, cfg)
}

// BenchDataset measures the ways to read a data set through a mount: epochs over small files, their
// removal, and reads of a large file as a stream or through a cache directory. It starts one
// cluster, and a new mount for each cold read. Rows have the labels job, op, state and on.
func BenchDataset(ctx context.Context, cfg DatasetConfig) (rep *Report, err error) {
	if err := cfg.valid(0); err != nil {
		return nil, err
	}
	if err := CanMount(); err != nil {
		return nil, err
	}
	b := &datasetBench{cfg: &cfg}
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if err := b.open(ctx); err != nil {
		return nil, err
	}
	b.rep = newReport("dataset", fmt.Sprintf("%d nodes in %s, %s", fileNodes, cfg.Dir, securityText(cfg.TLS)))
	b.rep.note("core s/GB and CPU us/op are those of the mount's daemon; server figures are sums over %d nodes; an operation is a small file, or 1 MiB of the large one", fileNodes)
	var turns []turn
	for _, prepare := range []func(context.Context) ([]turn, error){b.epochTurns, b.largeFileTurns, b.removeTurns} {
		more, err := prepare(ctx)
		if err != nil {
			return nil, err
		}
		turns = append(turns, more...)
	}
	return b.rep.runRounds(ctx, cfg.Rounds, turns, cfg.Progress)
}

// datasetBench is the state of a running BenchDataset.
type datasetBench struct {
	cfg     *DatasetConfig
	rep     *Report
	scratch string
	cluster *dataCluster
	reader  *cluster.Mount // the mount that is measured; nil while there is none
}

func (b *datasetBench) has(shape string) bool { return selected(b.cfg.Shapes, shape) }

func (b *datasetBench) open(ctx context.Context) (err error) {
	var dataBytes int64
	if b.has(shapeStream) || b.has(shapeCache) {
		dataBytes = int64(b.cfg.FileBytes)
	}
	if b.has(shapeImages) {
		dataBytes += int64(b.cfg.Files) * int64(datasetJob(shapeImages).RecordBytes)
	}
	prewrite := (prewriteBytes(dataBytes, 1)/largeBytes + 1) * largeBytes
	if err := benchutil.CheckSpace("--file, --files", b.cfg.Dir, dataBytes+prewrite*fileNodes*fileDevices); err != nil {
		return err
	}
	if b.scratch, err = benchutil.TempDir(b.cfg.Dir); err != nil {
		return err
	}
	b.cfg.Progress.say("starting %d nodes and prewriting their devices", fileNodes)
	b.cluster, err = startDataCluster(ctx, b.cfg.Cfs, b.scratch, b.cfg.TLS, prewrite)
	return err
}

// close stops all processes and removes the scratch directory, unless the cluster is still in it.
func (b *datasetBench) close() (err error) {
	if b.cluster != nil {
		err = b.cluster.close()
	}
	if b.scratch == "" {
		return err
	}
	return errors.Join(err, os.RemoveAll(b.cacheDir()), os.Remove(b.scratch))
}

func (b *datasetBench) cacheDir() string { return filepath.Join(b.scratch, "cache") }

// withWriter calls do with the root of a second mount, which ends afterwards.
func (b *datasetBench) withWriter(ctx context.Context, do func(root string) error) error {
	m, err := b.cluster.Mount(ctx, "writer")
	if err != nil {
		return err
	}
	return errors.Join(do(m.Point), m.Unmount(context.WithoutCancel(ctx)))
}

// remount replaces the reader with a new mount, whose caches and cache directory are empty.
func (b *datasetBench) remount(ctx context.Context, flags ...string) (err error) {
	if b.reader != nil {
		err = errors.Join(b.reader.Unmount(ctx), os.RemoveAll(b.cacheDir()))
	}
	if b.reader = nil; err == nil {
		b.reader, err = b.cluster.Mount(ctx, "reader", flags...)
	}
	return err
}

// measure measures do, which works in the reader.
func (b *datasetBench) measure(ctx context.Context, ops int, bytes int64, do func() error) (Values, error) {
	return b.cluster.measure(ctx, b.reader.Process.PID, b.reader.Metrics, asApplication(ops, bytes, do))
}
