package gatewaybench

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// Engines that package perf refers to.
const (
	Gateway = "gateway"
	SDK     = "sdk"
)

const (
	nodes, devicesPerNode = 3, 2
	// deviceUnit is the granularity of device sizes.
	deviceUnit = 256 << 20
	// maxMarginBytes bounds the part of a device that is prewritten beyond its share of the data.
	maxMarginBytes = 128 << 20

	smallBytes               = 4 << 10
	blockBytes               = 1 << 20
	minFileBytes units.Bytes = 8 << 20
)

// Options holds the settings that all protocols share.
type Options struct {
	Cfs        string        // path of the cfs binary
	Dir        string        // a directory on the disk to measure
	LargeBytes units.Bytes   // the size of a large file or object
	Depth      int           // requests in flight
	Runtime    time.Duration // of each small workload
	Seed       uint64
}

func (o Options) check(maxDepth int) error {
	switch {
	case o.Depth < 1 || o.Depth > maxDepth:
		return cfs.Errorf("--depth", cfs.Usage, "invalid value %d: want 1 to %d", o.Depth, maxDepth)
	case o.Runtime < time.Millisecond:
		return cfs.Errorf("--runtime", cfs.Usage, "must be at least 1ms")
	}
	return nil
}

func (o Options) checkFileSize() error {
	if o.LargeBytes < minFileBytes || o.LargeBytes%blockBytes != 0 {
		return cfs.Errorf("--file", cfs.Usage, "invalid size %s: want a multiple of 1MiB from %s", o.LargeBytes, minFileBytes)
	}
	return nil
}

// Job is one workload on one engine.
type Job struct {
	Op, Engine string
	Base       *Job // an earlier job to compare with, or nil

	run func(context.Context, *jobRun) error
}

// Sample is the result of one run of a job. Fields that the job does not measure are zero.
type Sample struct {
	Elapsed     time.Duration
	Ops, Bytes  float64       // completed during Elapsed
	ServerCPU   time.Duration // used by the engine's processes during Elapsed
	ServerBytes float64       // their peak resident memory
	LatenciesUS []float64
	Growth      *float64 // live bytes added to the devices, per byte of the large file
}

// Bench is the benchmark of one protocol. It is not safe for concurrent use.
type Bench struct {
	Name, Description string
	Jobs              []*Job
	Mounts            bool // some jobs mount the cluster, which needs root

	opt           Options
	sizeFlag      string // the flag that sets opt.LargeBytes
	prewriteBytes int64  // of each device
	scratch       string
	cluster       *cluster.Cluster
}

// prewriteBytes returns the space that a device needs if each of several engines writes dataBytes:
// a quarter of the data, and a margin.
func prewriteBytes(engines int64, dataBytes units.Bytes) int64 {
	return engines*int64(dataBytes)*5/16 + min(maxMarginBytes, int64(dataBytes))
}

// addJob appends a job that calls connect and then work, and returns it.
func (b *Bench) addJob[L any](job Job, connect func(context.Context, *jobRun) (L, error), work func(L, context.Context) error) *Job {
	job.run = func(ctx context.Context, r *jobRun) error {
		load, err := connect(ctx, r)
		if err != nil {
			return err
		}
		return work(load, ctx)
	}
	b.Jobs = append(b.Jobs, &job)
	return &job
}

// Open checks the free space and creates a scratch directory.
func (b *Bench) Open() (err error) {
	if err := benchutil.CheckSpace(b.sizeFlag, b.opt.Dir, b.prewriteBytes*nodes*devicesPerNode); err != nil {
		return err
	}
	b.scratch, err = benchutil.TempDir(b.opt.Dir)
	return err
}

// Run runs a job once. The first of b.Jobs starts a round, and replaces the cluster.
func (b *Bench) Run(ctx context.Context, job *Job) (_ Sample, err error) {
	if job == b.Jobs[0] {
		if err := b.stopCluster(); err != nil {
			return Sample{}, err
		}
		b.cluster, err = benchutil.Launch(ctx, cluster.Spec{
			Dir: filepath.Join(b.scratch, "cluster"), Binary: b.opt.Cfs, Nodes: nodes, Devices: devicesPerNode, Detach: true,
			DeviceSizeBytes: cluster.DefaultDeviceSizeBytes + b.prewriteBytes/deviceUnit*deviceUnit, PrewriteBytes: b.prewriteBytes,
		})
		if err != nil {
			return Sample{}, err
		}
	}
	r := &jobRun{Options: b.opt, engine: job.Engine, cluster: b.cluster, scratch: b.scratch, block: make([]byte, blockBytes)}
	benchutil.Fill(r.block, r.Seed)
	return r.finish(job.run(ctx, r))
}

func (b *Bench) stopCluster() error {
	c := b.cluster
	if b.cluster = nil; c == nil {
		return nil
	}
	return benchutil.Teardown(c)
}

// Close stops the cluster and removes the scratch directory.
func (b *Bench) Close() error {
	if err := b.stopCluster(); err != nil {
		return err // Something may still be mounted below the directory.
	}
	return os.RemoveAll(b.scratch)
}
