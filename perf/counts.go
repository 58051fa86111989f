package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ports"
)

const (
	// countDevices is the number of devices per server: three servers then hold 4+2 stripes.
	countDevices = 2
	// idleTime is how long background activity is measured: two lease watches, four heartbeats.
	idleTime = 2 * time.Second
	// quietTime is three periods of the leader's background work.
	quietTime = 300 * time.Millisecond
	// noHedgeEnv disables a mount's hedged reads, whose number depends on load.
	noHedgeEnv = "CLAUDEFS_NO_HEDGE"
	// ignoreSyncEnv keeps another program's sync(2) from adding commits.
	ignoreSyncEnv = "CLAUDEFS_IGNORE_SYNC"
)

// countsConfig configures benchCounts.
type countsConfig struct {
	Rounds    int    `json:"rounds"`
	Transport string `json:"transport"` // as for cfs mount; empty for the default
	// Jobs, if set, replaces countWorkloads. It maps the name of a job to its operations per step.
	Jobs map[string]int `json:"jobs"`

	cfs      string // path of the program
	dir      string // parent of the cluster's directory
	progress Progress
}

// benchCounts counts the work per operation of each of countWorkloads, in a cluster that it starts
// and removes. Every round runs on a new mount, so it starts with cold caches and ends with all
// data committed. Rows have the label op.
func benchCounts(ctx context.Context, cfg countsConfig) (rep *Report, err error) {
	if err := CanMount(); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(cfg.dir, "cfs-perf-")
	if err != nil {
		return nil, cfs.E("create the cluster's directory", cfs.KindOf(err), err)
	}
	b := newCountBench(cfg.Transport, dir)
	defer func() { rep, err = afterCleanup(rep, err, b.close(dir)) }()
	cfg.progress.say("starting %d nodes and measuring their idle activity", voters)
	if err := b.open(ctx, cfg.cfs, dir); err != nil {
		return nil, err
	}
	rep = newReport("counts", "a small cluster in "+cfg.dir)
	var turns []turn
	for _, w := range countWorkloads {
		run := func(ctx context.Context) (Values, error) { return b.round(ctx, w) }
		turns = append(turns, turn{rep.row(Labels{"op": w.name}, nil), run})
	}
	return rep.runRounds(ctx, cfg.Rounds, turns, cfg.progress)
}

// countBench is the state of a running benchCounts.
type countBench struct {
	transport    string
	servers      *voterSet
	mount        childMount
	other        childMount         // for countWorkload.prepare
	metricsPort  *ports.Reservation // for mount
	mountSource  counterSource
	serverSource counterSource
	rounds       int // started so far, of all workloads
}

func newCountBench(transport, dir string) *countBench {
	return &countBench{transport: transport, mount: childMount{point: filepath.Join(dir, "mount")},
		other: childMount{point: filepath.Join(dir, "other")}}
}

// open starts the cluster, calibrates the counters and writes the files that workloads read.
func (b *countBench) open(ctx context.Context, program, dir string) (err error) {
	if b.servers, err = startVoters(ctx, program, dir, countDevices, false); err != nil {
		return err
	}
	if b.metricsPort, err = ports.Reserve(); err != nil {
		return cfs.E("reserve a port for metrics", cfs.KindOf(err), err)
	}
	b.mountSource = counterSource{addrs: []string{b.metricsPort.Addr}, terms: mountCounters}
	b.serverSource = counterSource{addrs: b.servers.MetricsAddrs(), terms: serverCounters}
	if err := b.remount(ctx); err != nil {
		return err
	}
	if err := writeCountFixture(ctx, b.mount.point); err != nil {
		return cfs.E("write the files to read", cfs.KindOf(err), err)
	}
	if err := b.remount(ctx); err != nil {
		return err
	}
	if err := b.serverSource.calibrate(ctx, idleTime); err != nil {
		return err
	}
	return b.mountSource.calibrate(ctx, idleTime)
}

// close stops all processes and removes dir, unless something may still be mounted in it.
func (b *countBench) close(dir string) error {
	err := errors.Join(b.mount.unmount(), b.other.unmount(), b.servers.close())
	if b.metricsPort != nil {
		b.metricsPort.Release()
	}
	for _, m := range []*childMount{&b.mount, &b.other} {
		if mounted, _ := m.mounted(); mounted {
			return err
		}
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// remount replaces the mount with a new one and waits until that serves its metrics.
func (b *countBench) remount(ctx context.Context) error {
	if err := b.mount.unmount(); err != nil {
		return err
	}
	// The stripe cache is off because it loads in the background: its hit rate depends on timing.
	err := b.mount.mount(ctx, b.servers, []string{noHedgeEnv + "=1", ignoreSyncEnv + "=1"}, "--metrics", b.metricsPort.Addr, "--read-memory", "0", "--transport", b.transport)
	if err != nil {
		return err
	}
	_, err = b.mountSource.read(ctx) // the first read allocates more than later ones
	return err
}

// round runs a workload once and returns its counts per operation.
func (b *countBench) round(ctx context.Context, w countWorkload) (Values, error) {
	if err := b.remount(ctx); err != nil {
		return nil, err
	}
	b.rounds++
	dirsOn := func(m *childMount) countDirs {
		return countDirs{root: m.point, fresh: filepath.Join(m.point, "round-"+strconv.Itoa(1000+b.rounds))}
	}
	if w.prepare != nil {
		if err := b.other.mount(ctx, b.servers, nil, "--transport", b.transport); err != nil {
			return nil, err
		}
		if err := w.prepare(dirsOn(&b.other), w.ops); err != nil {
			return nil, cfs.E("prepare the workload", cfs.KindOf(err), err)
		}
	}
	serversBefore, err := b.serverSource.read(ctx)
	if err != nil {
		return nil, err
	}
	mountBefore, err := b.mountSource.read(ctx)
	if err != nil {
		return nil, err
	}
	if err := w.run(dirsOn(&b.mount), w.ops); err != nil {
		return nil, cfs.E("run the workload", cfs.KindOf(err), err)
	}
	mountAfter, err := b.mountSource.read(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.mount.unmount(); err != nil {
		return nil, err
	}
	serversAfter, err := b.serverSource.read(ctx)
	if err != nil {
		return nil, err
	}
	v := Values{Seconds: mountAfter.at.Sub(mountBefore.at).Seconds()}
	b.mountSource.perOp(v, mountBefore, mountAfter, w.ops)
	b.serverSource.perOp(v, serversBefore, serversAfter, w.ops)
	if w.prepare == nil {
		return v, nil
	}
	if err := b.other.unmount(); err != nil {
		return nil, err
	}
	return v, b.awaitQuietLog(ctx)
}

// awaitQuietLog waits until the servers have deleted the rows of an ended session, which would
// otherwise count for the next workload.
func (b *countBench) awaitQuietLog(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	for last := -1.0; ; {
		r, err := b.serverSource.read(ctx)
		if err != nil || r.totals[LogEntries] == last {
			return err
		}
		last = r.totals[LogEntries]
		if err := pause(ctx, quietTime); err != nil {
			return cfs.E("wait for the servers to become idle", cfs.KindOf(err), err)
		}
	}
}
