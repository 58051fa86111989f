package perf

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// lagDelay and bulkDelay are the one-way delays between the sites.
	lagDelay  = 20 * time.Millisecond
	bulkDelay = 50 * time.Millisecond
	// lagFilesPerSecond is the rate at which the lag workload creates files.
	lagFilesPerSecond = 200
	// backlogFactor is the size of the large backlog relative to the small one.
	backlogFactor = 4
	// replicationTimeout bounds each wait for the other site.
	replicationTimeout = 10 * time.Minute
)

// ReplicationConfig configures BenchReplication.
type ReplicationConfig struct {
	Cfs string `json:"-"` // path of the cfs binary; cfs-conduit must be in the same directory
	Dir string `json:"-"` // a directory on the disk to measure

	Files        int         `json:"files"`   // in the archive that is unpacked
	BulkBytes    units.Bytes `json:"bulk"`    // of the large file
	BacklogBytes units.Bytes `json:"backlog"` // of the large backlog
	Runtime      Duration    `json:"runtime"` // of each lag workload
	Rounds       int         `json:"rounds"`
	Seed         uint64      `json:"seed"`

	Progress Progress `json:"-"`
}

func (c *ReplicationConfig) check() error {
	switch {
	case c.Files < 1:
		return cfs.Errorf("--files", cfs.Usage, "invalid value %d: want at least 1", c.Files)
	case c.BulkBytes < largeBytes || c.BulkBytes%largeBytes != 0:
		return cfs.Errorf("--bulk", cfs.Usage, "invalid size %s: want a multiple of 1MiB", c.BulkBytes)
	case c.BacklogBytes < 2*largeBytes:
		return cfs.Errorf("--backlog", cfs.Usage, "invalid size %s: want at least 2MiB", c.BacklogBytes)
	case time.Duration(c.Runtime) < time.Second/lagFilesPerSecond:
		return cfs.Errorf("--runtime", cfs.Usage, "must be at least %v", time.Second/lagFilesPerSecond)
	}
	return checkRounds(c.Rounds)
}

func (c *ReplicationConfig) valid(int64) error { return c.check() }

func (c *ReplicationConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	cfg.Cfs, cfg.Dir = g.cfg.Cfs, g.dir
	return BenchReplication(ctx, cfg)
}

// BenchReplication measures replication from a site of three nodes to a site of two. Each round
// has new sites. Rows have the labels op, and state or sync.
func BenchReplication(ctx context.Context, cfg ReplicationConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	// Two large files, at 1.5 times their size on one site and twice on the other.
	if err := errors.Join(CanMount(), benchutil.CheckSpace("--bulk", cfg.Dir, 7*int64(cfg.BulkBytes))); err != nil {
		return nil, err
	}
	b := &replBench{cfg: cfg}
	if b.scratch, err = benchutil.TempDir(cfg.Dir); err != nil {
		return nil, err
	}
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if err := writeArchive(b.archive(), cfg.Files, cfg.Seed); err != nil {
		return nil, cfs.E("write "+b.archive(), cfs.KindOf(err), err)
	}
	rep = newReport("replication", fmt.Sprintf("sites of 3 and 2 nodes and their conduit in %s", cfg.Dir))
	rep.note("lag: %d files of 4 KiB a second, with a one-way delay of %v", lagFilesPerSecond, lagDelay)
	rep.note("untar: %d files; bulk: %s; backlog: %s and %s", cfg.Files, cfg.BulkBytes, cfg.BacklogBytes/backlogFactor, cfg.BacklogBytes)
	return rep.runRounds(ctx, cfg.Rounds, b.turns(rep), cfg.Progress)
}

// replBench is the state of a running BenchReplication.
type replBench struct {
	cfg      ReplicationConfig
	scratch  string
	sites    *cluster.Sites // has only site A at the start of a round
	from, to string         // the mount points of sites A and B
}

// turns adds the rows to rep, and returns the turns of one round. Their order matters: catch-up
// drains the backlog of the untar before it, and the memory figures are peaks since the start.
func (b *replBench) turns(rep *Report) (turns []turn) {
	add := func(labels Labels, base *Row, compare Metric, run func(context.Context) (Values, error)) *Row {
		row := rep.row(labels, base)
		row.compare = []Metric{compare}
		turns = append(turns, turn{row, run})
		return row
	}
	add(Labels{"op": "lag", "sync": "close"}, nil, P99, b.lagOnNewSites)
	add(Labels{"op": "lag", "sync": "fsync"}, nil, P99, func(ctx context.Context) (Values, error) { return b.lag(ctx, "fsync") })
	unpaired := add(Labels{"op": "untar", "state": "unpaired"}, nil, IOPS, b.untarUnpaired)
	add(Labels{"op": "backlog", "state": "unpaired"}, nil, ServerMemory, b.memoryUnpaired)
	down := add(Labels{"op": "untar", "state": "peer-down"}, unpaired, IOPS, b.untarWithPeerDown)
	add(Labels{"op": "catch-up"}, down, IOPS, b.catchUp)
	backlog := func(size units.Bytes) func(context.Context) (Values, error) {
		return func(ctx context.Context) (Values, error) { return b.backlog(ctx, int64(size)) }
	}
	small := add(Labels{"op": "backlog", "state": "small"}, nil, ServerMemory, backlog(b.cfg.BacklogBytes/backlogFactor))
	add(Labels{"op": "backlog", "state": "large"}, small, ServerMemory, backlog(b.cfg.BacklogBytes))
	bulk := func(delay time.Duration) func(context.Context) (Values, error) {
		return func(ctx context.Context) (Values, error) { return b.bulk(ctx, delay) }
	}
	near := add(Labels{"op": "bulk", "state": "no-delay"}, nil, BytesPerSecond, bulk(0))
	add(Labels{"op": "bulk", "state": bulkDelay.String()}, near, BytesPerSecond, bulk(bulkDelay))
	return turns
}

func (b *replBench) archive() string { return filepath.Join(b.scratch, "tree.tar") }

func (b *replBench) spec(nodes int) cluster.Spec {
	return cluster.Spec{
		Dir: filepath.Join(b.scratch, "cluster"), Binary: b.cfg.Cfs, Nodes: nodes, Devices: 1,
		DeviceSizeBytes: cluster.DefaultDeviceSizeBytes + 4*int64(b.cfg.BulkBytes),
	}
}

// startSites replaces the running cluster with two paired and mounted sites.
func (b *replBench) startSites(ctx context.Context) (err error) {
	if err := b.stopSites(); err != nil {
		return err
	}
	if b.sites, err = cluster.StartSites(ctx, cluster.SitesSpec{A: b.spec(3), B: b.spec(2), Proxies: true}); err != nil {
		return err
	}
	if err := b.sites.Pair(ctx); err != nil {
		return err
	}
	if err := b.sites.Drain(ctx, replicationTimeout); err != nil {
		return err
	}
	from, err := b.sites.A.Mount(ctx, "mnt")
	if err != nil {
		return err
	}
	to, err := b.sites.B.Mount(ctx, "mnt")
	if err != nil {
		return err
	}
	b.from, b.to = from.Point, to.Point
	return nil
}

func (b *replBench) stopSites() error {
	s := b.sites
	if b.sites = nil; s == nil {
		return nil
	}
	return s.Destroy()
}

func (b *replBench) close() error {
	if err := b.stopSites(); err != nil {
		return err // Something may still be mounted below the directory.
	}
	return os.RemoveAll(b.scratch)
}

// lagOnNewSites begins a round. The lag has sites of its own, because the other workloads leave
// background work on the disk that all five servers share.
func (b *replBench) lagOnNewSites(ctx context.Context) (Values, error) {
	if err := b.startSites(ctx); err != nil {
		return nil, err
	}
	return b.lag(ctx, "close")
}

// untarUnpaired unpacks the archive in a cluster like site A that has no peer.
func (b *replBench) untarUnpaired(ctx context.Context) (Values, error) {
	if err := b.stopSites(); err != nil {
		return nil, err
	}
	c, err := benchutil.Launch(ctx, b.spec(3))
	if err != nil {
		return nil, err
	}
	b.sites = &cluster.Sites{A: c}
	m, err := c.Mount(ctx, "mnt")
	if err != nil {
		return nil, err
	}
	b.from = m.Point
	return b.untar(ctx)
}

// memoryUnpaired does the writes of both backlogs without a peer. They fill the servers' caches,
// so this is the memory that does not depend on replication.
func (b *replBench) memoryUnpaired(ctx context.Context) (Values, error) {
	if err := b.writeBacklog(ctx, int64(b.cfg.BacklogBytes+b.cfg.BacklogBytes/backlogFactor)); err != nil {
		return nil, err
	}
	return serverMemory(b.sites.A)
}

func (b *replBench) untarWithPeerDown(ctx context.Context) (Values, error) {
	if err := b.startSites(ctx); err != nil {
		return nil, err
	}
	b.sites.Conduit.Kill()
	return b.untar(ctx)
}

// catchUp times the transfer of the unpacked tree. Replication is paused while the sites
// reconnect, so that the time does not depend on their retry interval.
func (b *replBench) catchUp(ctx context.Context) (Values, error) {
	took, err := b.timeBacklog(ctx, func() error {
		if err := b.sites.Conduit.Start(ctx); err != nil {
			return err
		}
		return b.sites.Conduit.WaitConnected(ctx)
	})
	if err != nil {
		return nil, err
	}
	if _, err := program(ctx, b.to, nil, "tar", "-df", b.archive()); err != nil {
		return nil, cfs.E("compare site B with the archive", cfs.Corrupt, err)
	}
	return b.treeValues(took), nil
}

func (b *replBench) treeValues(took time.Duration) Values {
	return Values{IOPS: float64(b.cfg.Files) / took.Seconds(), Seconds: took.Seconds()}
}

// timeBacklog runs work while replication is paused. It returns the time from the resume until
// site B shows a file that was written after the work.
func (b *replBench) timeBacklog(ctx context.Context, work func() error) (time.Duration, error) {
	if _, err := b.sites.B.Admin(ctx, "replication", "pause"); err != nil {
		return 0, err
	}
	if err := work(); err != nil {
		return 0, err
	}
	name := fmt.Sprint("end-", time.Now().UnixNano())
	if err := writeBlocks(filepath.Join(b.from, name), []byte(name), 1); err != nil {
		return 0, err
	}
	begun := time.Now()
	if _, err := b.sites.B.Admin(ctx, "replication", "resume"); err != nil {
		return 0, err
	}
	if err := awaitContents(ctx, filepath.Join(b.to, name), []byte(name), 5*time.Millisecond); err != nil {
		return 0, err
	}
	return time.Since(begun), b.sites.Drain(ctx, replicationTimeout)
}
