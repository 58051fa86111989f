package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
	"github.com/claudefs/claudefs/perf/internal/jobs"
)

// jobCounters are summed over the servers. They need no calibration: an idle cluster adds nothing.
var jobCounters = []counterTerm{
	{LogEntries, "claudefs_raft_applied_index", "", 1.0 / voters},
	{queries, "claudefs_wire_seconds_count", `op="query", side="server"`, 1},
	{queries, "claudefs_wire_seconds_count", `op="query", side="client"`, -1},
	{shardPuts, "claudefs_store_requests_total", `op="put"`, 1},
	{shardGets, "claudefs_store_requests_total", `op="get"`, 1},
	{LiveBytes, "claudefs_store_device_live_bytes", "", 1},
}

// maxJobOps bounds the operations of a step.
const maxJobOps = 100_000_000

// checkJobName returns cfs.Usage unless name is that of a known job or one of extra.
func checkJobName(flag, name string, known []jobs.Job, extra ...string) error {
	names := slices.Clone(extra)
	for _, job := range known {
		names = append(names, job.Name)
	}
	if !slices.Contains(names, name) {
		return cfs.Errorf(flag, cfs.Usage, "unknown job %q: want one of %s", name, strings.Join(names, ", "))
	}
	return nil
}

func (c *countsConfig) valid(int64) error {
	for name, ops := range c.Jobs {
		if err := checkJobName("jobs", name, jobs.All(), toolsJob); err != nil {
			return err
		}
		if ops < 1 || ops > maxJobOps {
			return cfs.Errorf("jobs", cfs.Usage, "invalid size %d of %s: want 1 to %d", ops, name, maxJobOps)
		}
	}
	if c.Jobs[toolsJob]%len(treeFileBytes) != 0 {
		return cfs.Errorf("jobs", cfs.Usage, "the size of %s must be a multiple of %d", toolsJob, len(treeFileBytes))
	}
	return checkRounds(c.Rounds)
}

// benchJobCounts counts the work per operation of each step of cfg.Jobs. Rows have the labels job
// and op. Every round has its own cluster, because deleting files would add to later counts.
func benchJobCounts(ctx context.Context, cfg countsConfig) (*Report, error) {
	if err := CanMount(); err != nil {
		return nil, err
	}
	defer unix.Umask(unix.Umask(0o022)) // another user reads the files
	rep := newReport("counts", "two mounts of a small cluster in "+cfg.dir)
	for range cfg.Rounds {
		dir, err := benchutil.TempDir(cfg.dir)
		if err != nil {
			return nil, err
		}
		b := newCountBench(cfg.Transport, dir)
		if err := errors.Join(b.countJobs(ctx, cfg, dir, rep), b.close(dir)); err != nil {
			return nil, err
		}
	}
	return rep.finish(), nil
}

// countJobs starts a cluster in dir and adds one round to rep.
func (b *countBench) countJobs(ctx context.Context, cfg countsConfig, dir string, rep *Report) (err error) {
	if b.servers, err = startVoters(ctx, cfg.cfs, dir, countDevices, false); err != nil {
		return err
	}
	all := jobs.All()
	if files := cfg.Jobs[toolsJob]; files > 0 {
		tools, err := prepareTools(ctx, dir, files, rep)
		if err != nil {
			return cfs.E("prepare the tools' input", cfs.KindOf(err), err)
		}
		all = append(all, tools)
	}
	if err := b.mountBoth(ctx); err != nil {
		return err
	}
	b.serverSource = counterSource{addrs: b.servers.MetricsAddrs(), terms: jobCounters}
	var checks []func() error // they run last, because their reads update access times
	for _, job := range all {
		t := jobs.Trial{Ops: cfg.Jobs[job.Name], Lockstep: true,
			Dirs: []string{filepath.Join(b.mount.point, job.Name), filepath.Join(b.other.point, job.Name)}}
		if t.Ops == 0 {
			continue
		}
		if err := os.Mkdir(t.Dirs[0], 0o755); err != nil {
			return cfs.E("start "+job.Name, cfs.KindOf(err), err)
		}
		for _, step := range job.Steps {
			labels := Labels{"job": job.Name, "op": step.Name}
			cfg.progress.say("%s", labels)
			v, err := b.countStep(ctx, step, t)
			if err != nil {
				return cfs.E(labels.String(), cfs.KindOf(err), err)
			}
			v[LiveBytes] /= float64(job.RecordBytes)
			row, ok := rep.find(labels)
			if !ok {
				row = rep.row(labels, nil)
			}
			row.Rounds = append(row.Rounds, v)
			if step.Check != nil {
				checks = append(checks, func() error { return step.Check(ctx, t) })
			}
		}
	}
	return benchutil.Parallel(len(checks), func(i int, _ *atomic.Bool) error { return checks[i]() })
}

// mountBoth starts both mounts, without the features whose counts depend on timing.
func (b *countBench) mountBoth(ctx context.Context) error {
	return benchutil.Parallel(2, func(i int, _ *atomic.Bool) error {
		m := []*childMount{&b.mount, &b.other}[i]
		return m.mount(ctx, b.servers, []string{noHedgeEnv + "=1", ignoreSyncEnv + "=1"}, "--read-memory", "0", "--transport", b.transport, "-o", "allow_other")
	})
}

// countStep runs a step and returns its counts per operation. It then replaces both mounts, so
// the counts include deferred commits and the next step starts with cold caches.
func (b *countBench) countStep(ctx context.Context, step jobs.Step, t jobs.Trial) (Values, error) {
	before, err := b.serverSource.read(ctx)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(step.Run(ctx, t), b.mount.unmount(), b.other.unmount()); err != nil {
		return nil, err
	}
	after, err := b.serverSource.read(ctx)
	if err != nil {
		return nil, err
	}
	v := Values{Seconds: after.at.Sub(before.at).Seconds()}
	b.serverSource.perOp(v, before, after, t.Ops)
	return v, b.mountBoth(ctx)
}
