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
	"github.com/claudefs/claudefs/internal/verify/smb2client"
)

// The engines of BenchSMB, which are also the names of its shares.
const (
	enginePlain  = "plain"
	engineModule = "module"
)

// maxSMBDepth bounds SMBConfig.Depth, within the client's credits.
const maxSMBDepth = 64

// SMBConfig configures BenchSMB.
type SMBConfig struct {
	Cfs    string // path of the cfs binary
	Module string // path of claudefs.so
	Dir    string // a directory on the disk to measure

	FileBytes units.Bytes
	Depth     int      // reads or writes in flight
	Files     int      // in the large directory
	Runtime   Duration // bounds each series of creates
	Rounds    int
	Seed      uint64

	Progress Progress
}

func (c *SMBConfig) check() (err error) {
	switch {
	case c.FileBytes < minFileBytes || c.FileBytes%largeBytes != 0:
		return cfs.Errorf("--file", cfs.Usage, "invalid size %s: want a multiple of 1MiB from %s", c.FileBytes, units.Bytes(minFileBytes))
	case c.Depth < 1 || c.Depth > maxSMBDepth:
		return cfs.Errorf("--depth", cfs.Usage, "invalid value %d: want 1 to %d", c.Depth, maxSMBDepth)
	case c.Files < 1:
		return cfs.Errorf("--files", cfs.Usage, "invalid value %d: want at least 1", c.Files)
	case time.Duration(c.Runtime) < time.Millisecond:
		return cfs.Errorf("--runtime", cfs.Usage, "must be at least 1ms")
	}
	if err := checkRounds(c.Rounds); err != nil {
		return err
	}
	if c.Module, err = filepath.Abs(c.Module); err == nil {
		_, err = os.Stat(c.Module)
	}
	if err != nil {
		return cfs.Errorf("--module", cfs.KindOf(err), "%w; \"make smb\" builds the module", err)
	}
	return CanMount()
}

// BenchSMB measures a Samba share of a mount with and without vfs_claudefs. Each round has a new
// cluster, and each workload a new mount and a new smbd, so caches start cold. Rows have the labels
// op and engine.
func BenchSMB(ctx context.Context, cfg SMBConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	const engines = 2
	b := &smbBench{cfg: cfg}
	if err := b.open(cfg.Cfs, cfg.Dir, "--file", int64(cfg.FileBytes), engines); err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, b.close()); err != nil {
			rep = nil
		}
	}()
	rep = newReport("smb", fmt.Sprintf("SMB 3 with a file of %s and a directory of %d files on %d nodes in %s", cfg.FileBytes, cfg.Files, fileNodes, cfg.Dir))
	if err := interleave(ctx, cfg.Rounds, b.withNewCluster(b.turns(rep)), cfg.Progress); err != nil {
		return nil, err
	}
	for _, row := range rep.finish().Rows {
		if ratio, ok := row.Ratios[P50]; ok {
			rep.note("%s: the median create takes %.2f times as long as in %s", row.Labels, ratio, row.RatioTo)
		}
	}
	return rep, nil
}

// smbBench is the state of a running BenchSMB.
type smbBench struct {
	roundClusters
	cfg SMBConfig
}

// turns adds the rows to rep, and returns the turns of one round.
func (b *smbBench) turns(rep *Report) (turns []turn) {
	for _, w := range smbWorkloads {
		for _, engine := range []string{enginePlain, engineModule} {
			if w.name == opClone && engine == enginePlain {
				continue // Samba alone cannot clone on a mount.
			}
			reference := Labels{"op": w.name, "engine": enginePlain}
			if w.ratioTo != "" {
				reference = Labels{"op": w.ratioTo, "engine": engine}
			}
			base, _ := rep.find(reference)
			row := rep.row(Labels{"op": w.name, "engine": engine}, base)
			row.compare = []Metric{BytesPerSecond, IOPS, P50}
			turns = append(turns, turn{row, func(ctx context.Context) (Values, error) { return b.job(ctx, w, engine) }})
		}
	}
	return turns
}

// job runs a workload on one share of a new mount.
func (b *smbBench) job(ctx context.Context, w smbWorkload, engine string) (_ Values, err error) {
	load := &smbLoad{cfg: &b.cfg, cluster: b.cluster, prefix: engine + "-" + w.name, largeFile: engine + ".dat"}
	if w.prepare != nil {
		if err := w.prepare(load, ctx); err != nil {
			return nil, err
		}
	}
	m, err := b.cluster.Mount(ctx, "mnt")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, m.Unmount(context.WithoutCancel(ctx))) }()
	s, err := b.startSamba(ctx, m)
	if err != nil {
		return nil, err
	}
	defer s.Stop()
	if load.c, err = smb2client.Dial(ctx, s.Addr, engine, cluster.SMBUser, s.Password); err != nil {
		return nil, cfs.Errorf("", cfs.Unavailable, "%w; smbd's log ends with:\n%s", err, cluster.Tail(s.LogPath(), 4))
	}
	defer load.c.Close()
	return w.run(load, ctx)
}

func (b *smbBench) startSamba(ctx context.Context, m *cluster.Mount) (*cluster.SMBServer, error) {
	const name = "bench"
	if s := b.cluster.SMBServer(name); s != nil {
		return s, s.Start(ctx)
	}
	return b.cluster.StartSMB(ctx, name, cluster.SMBSpec{Module: b.cfg.Module, Shares: []cluster.SMBShare{
		{Name: enginePlain, Path: m.Point, WithoutModule: true},
		{Name: engineModule, Path: m.Point},
	}})
}
