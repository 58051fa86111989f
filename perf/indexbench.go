package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// changesPerSecond is the rate of the paced workload.
	changesPerSecond = 1000
	indexTimeout     = time.Hour
	indexPoll        = 100 * time.Millisecond
)

// indexQueries are the arguments of "cfs query" that the benchmark times, by label.
var indexQueries = []struct{ name, arg string }{
	{"top-users", "top-users"}, {"top-dirs", "top-dirs"}, {"cold", "cold"}, {"largest", "largest"},
	{"aggregate", "SELECT type, count(*), sum(size) FROM files GROUP BY type"},
}

// IndexConfig configures BenchIndex.
type IndexConfig struct {
	Cfs string // path of the cfs binary; cfs-query must be in the same directory
	Dir string // a directory on the disk to measure
	// Load is as in MetaConfig.
	Load func(ctx context.Context, b BulkNamespace) error

	Inodes   int      // in the large namespace
	Runtime  Duration // of each workload
	Rounds   int
	Progress Progress
}

// BenchIndex measures the index of "cfs mgmt": its cost to a small cluster, and its first scan, lag
// and queries on a large namespace. Rows have the labels op and state.
func BenchIndex(ctx context.Context, cfg IndexConfig) (rep *Report, err error) {
	if cfg.Inodes < BulkDirFiles {
		return nil, cfs.Errorf("--inodes", cfs.Usage, "invalid value %d: want at least %d", cfg.Inodes, BulkDirFiles)
	}
	if time.Duration(cfg.Runtime) < time.Second {
		return nil, cfs.Errorf("--runtime", cfs.Usage, "must be at least 1s")
	}
	if err := errors.Join(checkRounds(cfg.Rounds), CanMount()); err != nil {
		return nil, err
	}
	b := &indexBench{cfg: cfg, rep: newReport("index", "3 nodes, a mount and cfs mgmt in "+cfg.Dir)}
	if b.scratch, err = benchutil.TempDir(cfg.Dir); err != nil {
		return nil, err
	}
	defer func() {
		if stopErr := b.stop(); stopErr != nil {
			rep, err = nil, errors.Join(err, stopErr) // Something may still be mounted below the directory.
		} else if err = errors.Join(err, os.RemoveAll(b.scratch)); err != nil {
			rep = nil
		}
	}()
	b.rep.note("paced: %d creates a second; the time is the highest lag, and the memory that of cfs mgmt", changesPerSecond)
	b.rep.note("large namespace: %d files", cfg.Inodes/BulkDirFiles*BulkDirFiles)
	if err := interleave(ctx, cfg.Rounds, b.costTurns(), cfg.Progress); err != nil {
		return nil, err
	}
	if err := b.measureLarge(ctx); err != nil {
		return nil, err
	}
	return b.rep.finish(), nil
}

// indexBench is the state of a running BenchIndex.
type indexBench struct {
	cfg     IndexConfig
	rep     *Report
	scratch string
	voters  *voterSet
	point   string           // of the mount
	mgmt    *cluster.Gateway // nil without an index
}

func (b *indexBench) stop() error {
	v := b.voters
	b.voters, b.mgmt = nil, nil
	return v.close()
}

func (b *indexBench) mount(ctx context.Context) error {
	m, err := b.voters.Mount(ctx, "mnt")
	if err == nil {
		b.point = m.Point
	}
	return err
}

// startIndex starts "cfs mgmt" and waits for its first scan.
func (b *indexBench) startIndex(ctx context.Context) (err error) {
	if b.mgmt, err = b.voters.StartMgmt(ctx, "mgmt", ""); err != nil {
		return err
	}
	for deadline := time.Now().Add(indexTimeout); time.Now().Before(deadline); {
		if ready, err := b.mgmt.Counter(ctx, "claudefs_mgmt_index_ready", ""); err != nil || ready == 1 {
			return err
		}
		if err := pause(ctx, indexPoll); err != nil {
			return err
		}
	}
	return cfs.Errorf("wait for the index", cfs.Timeout, "timed out after %s", indexTimeout)
}

// costTurns compares new clusters with and without an index.
func (b *indexBench) costTurns() (turns []turn) {
	var paced, flatOut *Row
	for _, state := range []string{"no-index", "indexed"} {
		paced = b.rep.row(Labels{"op": "paced", "state": state}, paced)
		flatOut = b.rep.row(Labels{"op": "create", "state": state}, flatOut)
		paced.compare, flatOut.compare = []Metric{IOPS}, []Metric{IOPS}
		turns = append(turns, turn{paced, func(ctx context.Context) (Values, error) {
			err := b.stop()
			if err == nil {
				b.voters, err = startVoters(ctx, b.cfg.Cfs, filepath.Join(b.scratch, "small"), 1, false)
			}
			if err == nil {
				err = b.mount(ctx)
			}
			if err == nil && state == "indexed" {
				err = b.startIndex(ctx)
			}
			if err != nil {
				return nil, err
			}
			return b.paced(ctx)
		}}, turn{flatOut, func(ctx context.Context) (Values, error) { return b.create(ctx, 0) }})
	}
	return turns
}

// create creates empty files through the mount, one every interval or as fast as it can.
func (b *indexBench) create(ctx context.Context, interval time.Duration) (Values, error) {
	dir, err := os.MkdirTemp(b.point, "new-")
	if err != nil {
		return nil, err
	}
	before, err := b.voters.cpu()
	if err != nil {
		return nil, err
	}
	count, begun := 0, time.Now()
	v, err := drive(ctx, []step{func() (int, error) {
		time.Sleep(time.Until(begun.Add(time.Duration(count) * interval)))
		count++
		return 1, os.WriteFile(filepath.Join(dir, BulkFile(count)), nil, 0o644)
	}}, 0, time.Duration(b.cfg.Runtime))
	if err != nil {
		return nil, err
	}
	after, err := b.voters.cpu()
	return Values{IOPS: v[IOPS], ServerCPU: micros(after-before) / float64(count)}, err
}

// paced runs the paced workload, and records the highest lag of the index meanwhile.
func (b *indexBench) paced(ctx context.Context) (Values, error) {
	if b.mgmt == nil {
		return b.create(ctx, time.Second/changesPerSecond)
	}
	before, err := benchutil.CPUTime(b.mgmt.PID())
	if err != nil {
		return nil, err
	}
	var v Values
	var highest float64
	g, groupCtx := errgroup.WithContext(ctx)
	done := make(chan struct{})
	g.Go(func() (err error) {
		defer close(done)
		v, err = b.create(groupCtx, time.Second/changesPerSecond)
		return err
	})
	g.Go(func() error {
		for {
			lag, err := b.mgmt.Counter(groupCtx, "claudefs_mgmt_index_lag_seconds", "")
			if highest = max(highest, lag); err != nil {
				return err
			}
			select {
			case <-done:
				return nil
			case <-time.After(5 * indexPoll):
			}
		}
	})
	if err := g.Wait(); err != nil {
		return nil, err
	}
	after, err := benchutil.CPUTime(b.mgmt.PID())
	v[Seconds], v[CPUPerOp] = highest, micros(after-before)/(v[IOPS]*time.Duration(b.cfg.Runtime).Seconds())
	return v, errors.Join(err, b.addMemory(v))
}

func (b *indexBench) addMemory(v Values) error {
	n, err := benchutil.PeakMemory(b.mgmt.PID())
	v[ServerMemory] = float64(n)
	return err
}

// measureLarge loads the large namespace and measures on it. The scan and du run once.
func (b *indexBench) measureLarge(ctx context.Context) error {
	if err := b.stop(); err != nil {
		return err
	}
	loader := &metaBench{cfg: &MetaConfig{Cfs: b.cfg.Cfs, Load: b.cfg.Load, Inodes: b.cfg.Inodes, Progress: b.cfg.Progress}, dir: b.scratch}
	err := loader.load(ctx)
	if b.voters = loader.bulk; err != nil {
		return err
	}
	if err := errors.Join(b.voters.launchAll(ctx), b.mount(ctx)); err != nil {
		return err
	}
	const state = "large"
	du := b.rep.row(Labels{"op": "du", "state": state}, nil)
	once := []turn{
		{b.rep.row(Labels{"op": "scan", "state": state}, nil), func(ctx context.Context) (Values, error) {
			v, err := timed(func() error { return b.startIndex(ctx) })
			if err != nil {
				return nil, err
			}
			return v, b.addMemory(v)
		}},
		{b.rep.row(Labels{"op": "paced", "state": state}, nil), b.paced},
		{du, func(ctx context.Context) (Values, error) { return timeProgram(ctx, "du", "-s", b.point) }},
	}
	if err := interleave(ctx, 1, once, b.cfg.Progress); err != nil {
		return err
	}
	var queries []turn
	for _, q := range indexQueries {
		row := b.rep.row(Labels{"op": q.name, "state": state}, du)
		row.compare = []Metric{Seconds}
		queries = append(queries, turn{row, func(ctx context.Context) (Values, error) {
			return timeProgram(ctx, b.cfg.Cfs, "query", q.arg, "--api", b.mgmt.APISocket())
		}})
	}
	return interleave(ctx, b.cfg.Rounds, queries, b.cfg.Progress)
}

func timeProgram(ctx context.Context, name string, args ...string) (Values, error) {
	return timed(func() error {
		_, err := program(ctx, "", nil, name, args...)
		return err
	})
}

func timed(work func() error) (Values, error) {
	begun := time.Now()
	err := work()
	return Values{Seconds: time.Since(begun).Seconds()}, err
}
