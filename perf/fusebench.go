package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// fuseNodes and fuseDevices are the least cluster that keeps files; nothing large is in it.
	fuseNodes       = 3
	fuseDevices     = 1
	fuseDeviceBytes = 256 << 20
	// engineLocal is a directory of the local file system, for which the kernel asks nobody.
	engineLocal = "local"
)

// fuseTransports are the ways in which the kernel's requests come; the base of ratios first.
var fuseTransports = []string{"dev", "uring"}

// FuseConfig is a bench of the kernel's requests to a mount, which answers them from memory.
type FuseConfig struct {
	// Cfs is the path of cfs, by which a cluster is started below Dir.
	Cfs string `json:"-"`
	Dir string `json:"-"`

	Runtime Duration `json:"runtime"` // of each round
	Rounds  int      `json:"rounds"`

	Progress Progress `json:"-"`
}

func (c *FuseConfig) check() error {
	return checkTimedRounds(c.Rounds, c.Runtime)
}

// BenchFuse mounts a cluster of its own once for each transport, with the kernel's caches of
// attributes off, and asks for what the mounts know: what is measured are the requests. Rows
// have the labels op and engine: a transport, or local for a directory beside the cluster. A
// transport that the kernel has not got is left out, and a note says so.
func BenchFuse(ctx context.Context, cfg FuseConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	b := &fuseBench{cfg: &cfg, rep: newReport("fuse", "a small cluster in "+cfg.Dir)}
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if err := b.open(ctx); err != nil {
		return nil, err
	}
	return b.rep.runRounds(ctx, cfg.Rounds, b.turns(), cfg.Progress)
}

// fuseBench is a FuseConfig at work.
type fuseBench struct {
	cfg     *FuseConfig
	rep     *Report
	scratch string
	cluster *mountedCluster
	dirs    []fuseDir
	made    int // files
}

// fuseDir is a directory of ours behind a transport.
type fuseDir struct{ engine, path string }

func (b *fuseBench) open(ctx context.Context) error {
	err := CanMount()
	if err != nil {
		return err
	}
	if b.scratch, err = benchutil.TempDir(b.cfg.Dir); err != nil {
		return err
	}
	b.cfg.Progress.say("starting %d nodes", fuseNodes)
	b.cluster, err = startCluster(ctx, b.cfg.Cfs, filepath.Join(b.scratch, "cluster"), fuseNodes, fuseDevices, fuseDeviceBytes)
	if err != nil {
		return err
	}
	for _, engine := range fuseTransports {
		m, err := b.cluster.Mount(ctx, engine, "--cache-ttl", "0s", "--transport", engine)
		if err != nil {
			if ctx.Err() != nil {
				return err
			}
			b.rep.note("skipping %s: %s", engine, strings.Join(strings.Fields(err.Error()), " "))
			continue
		}
		b.dirs = append(b.dirs, fuseDir{engine, m.Point})
	}
	if len(b.dirs) == 0 {
		return cfs.Errorf("mount", cfs.Unsupported, "%s", strings.Join(b.rep.Notes, "; "))
	}
	b.dirs = append(b.dirs, fuseDir{engineLocal, b.scratch})
	for i := range b.dirs {
		d := &b.dirs[i]
		if d.path, err = os.MkdirTemp(d.path, "cfs-perf-"); err == nil {
			err = os.WriteFile(filepath.Join(d.path, dataFile), make([]byte, smallBytes), 0o644)
		}
		if err != nil {
			return cfs.E("create a file", cfs.KindOf(err), err)
		}
	}
	return nil
}

func (b *fuseBench) close() error {
	if b.cluster != nil {
		if err := b.cluster.close(); err != nil {
			return err // what is still mounted is not to be removed
		}
	}
	if b.scratch == "" {
		return nil
	}
	return os.RemoveAll(b.scratch)
}

// turns has every directory take its turn at one operation before the next one begins.
func (b *fuseBench) turns() []turn {
	var turns []turn
	for _, op := range []struct {
		name string
		step func(dir string) (step, func() error, error)
	}{{"stat", statStep}, {ShapeRead, readStep}, {"create", b.createStep}} {
		var base *Row
		for _, d := range b.dirs {
			labels := Labels{"op": op.name, "engine": d.engine}
			if op.name == ShapeRead {
				labels["bs"] = sizeText(smallBytes)
			}
			row := b.rep.row(labels, base)
			row.compare = []Metric{IOPS}
			if base == nil {
				base = row
			}
			turns = append(turns, turn{row, ratesOnly(func(ctx context.Context) (v Values, err error) {
				s, end, err := op.step(d.path)
				if err != nil {
					return nil, cfs.E(op.name, cfs.KindOf(err), err)
				}
				defer func() { err = errors.Join(err, end()) }()
				return drive(ctx, []step{s}, 0, time.Duration(b.cfg.Runtime))
			})})
		}
	}
	return turns
}

func nothing() error { return nil }

// statStep looks at a file of which the kernel may keep nothing.
func statStep(dir string) (step, func() error, error) {
	path := filepath.Join(dir, dataFile)
	return func() (int, error) {
		var st unix.Stat_t
		return 1, unix.Lstat(path, &st)
	}, nothing, nil
}

// readStep reads a file that is small enough to lie with its attributes, past the page cache.
func readStep(dir string) (step, func() error, error) {
	fd, err := unix.Open(filepath.Join(dir, dataFile), unix.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return nil, nil, err
	}
	// A mapping is aligned as direct reads must be.
	p, err := unix.Mmap(-1, 0, smallBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, nil, errors.Join(err, unix.Close(fd))
	}
	read := func() (int, error) {
		n, err := unix.Pread(fd, p, 0)
		if err == nil && n != smallBytes {
			err = cfs.Errorf("read", cfs.Corrupt, "got %d of %d bytes", n, smallBytes)
		}
		return 1, err
	}
	return read, func() error { return errors.Join(unix.Munmap(p), unix.Close(fd)) }, nil
}

// createStep makes and closes new files.
func (b *fuseBench) createStep(dir string) (step, func() error, error) {
	dir, err := os.MkdirTemp(dir, "made")
	create := func() (int, error) {
		b.made++
		fd, err := unix.Open(filepath.Join(dir, strconv.Itoa(b.made)), unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY, 0o644)
		if err != nil {
			return 0, err
		}
		return 1, unix.Close(fd)
	}
	return create, func() error { return os.RemoveAll(dir) }, err
}
