package perf

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ceiling"
	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

// The engines of BenchCeiling.
const (
	engineCeiling = "ceiling"
	engineMount   = "mount"
	engineSDK     = "sdk"
)

// CeilingConfig configures BenchCeiling.
type CeilingConfig struct {
	// Cfs is the path of the cfs binary.
	Cfs string `json:"-"`
	// NodeCommand is the command line of a ceiling node: "cfs-perf ceiling-node".
	NodeCommand []string `json:"-"`
	// Dir is a directory on the disk to measure.
	Dir string `json:"-"`
	// FlameDir, if set, receives a flame graph for each row of the mount and the SDK.
	FlameDir string `json:"-"`

	Shapes    []string    `json:"shapes"`  // workloads; empty for all
	Engines   []string    `json:"engines"` // mount, sdk or ceiling, which always runs; empty for all
	TLS       bool        `json:"tls"`
	FileBytes units.Bytes `json:"file"`
	Runtime   Duration    `json:"runtime"` // of each 4 KiB workload
	Rounds    int         `json:"rounds"`
	Seed      uint64      `json:"seed"`

	Progress Progress `json:"-"`
}

// selected reports whether a selection includes name. An empty selection includes everything.
func selected(selection []string, name string) bool {
	return len(selection) == 0 || slices.Contains(selection, name)
}

func checkSelection(flag, noun string, selection, known []string) error {
	for _, name := range selection {
		if !slices.Contains(known, name) {
			return cfs.Errorf(flag, cfs.Usage, "unknown %s %q: want any of %s", noun, name, strings.Join(known, ", "))
		}
	}
	return nil
}

func checkFileBytes(size units.Bytes) error {
	if size < minFileBytes || size%largeBytes != 0 {
		return cfs.Errorf("--file", cfs.Usage, "invalid size %s: want a whole number of MiB, at least %s", size, units.Bytes(minFileBytes))
	}
	return nil
}

func securityText(tls bool) string {
	if tls {
		return "with TLS"
	}
	return "without TLS"
}

func (c *CeilingConfig) valid(int64) error {
	var shapes []string
	for _, w := range ceilingWorkloads {
		shapes = append(shapes, w.name)
	}
	if err := checkSelection("--shape", "workload", c.Shapes, shapes); err != nil {
		return err
	}
	if err := checkSelection("--engine", "engine", c.Engines, []string{engineCeiling, engineMount, engineSDK}); err != nil {
		return err
	}
	if err := checkFileBytes(c.FileBytes); err != nil {
		return err
	}
	if time.Duration(c.Runtime) < time.Millisecond {
		return cfs.Errorf("--runtime", cfs.Usage, "must be at least 1ms")
	}
	return checkRounds(c.Rounds)
}

func (c *CeilingConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	cfg.Cfs, cfg.NodeCommand, cfg.Dir = g.cfg.Cfs, g.cfg.CeilingNodeCommand, g.dir
	return BenchCeiling(ctx, cfg)
}

// BenchCeiling compares the data path with the ceiling: the rates of a three-node cluster that does
// only the unavoidable work. Each round measures the ceiling first. It then starts a new ClaudeFS
// cluster, and runs each workload on a new mount and a new SDK client, so that all reads are cold.
// Rows have the labels op and engine. Their ratios are to the ceiling.
func BenchCeiling(ctx context.Context, cfg CeilingConfig) (rep *Report, err error) {
	if err := cfg.valid(0); err != nil {
		return nil, err
	}
	b := &ceilingBench{cfg: &cfg}
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if err := b.open(ctx); err != nil {
		return nil, err
	}
	rep = newReport("ceiling", fmt.Sprintf("a file of %s on %d nodes in %s, %s", cfg.FileBytes, fileNodes, cfg.Dir, securityText(cfg.TLS)))
	rep.note("core s/GB and CPU us/op are those of the client: the mount's daemon, or this process; server figures are sums over %d nodes", fileNodes)
	return rep.runRounds(ctx, cfg.Rounds, b.turns(rep), cfg.Progress)
}

// ceilingBench is the state of a running BenchCeiling.
type ceilingBench struct {
	cfg     *CeilingConfig
	fio     string // path of the program
	scratch string
	ceiling *ceiling.Cluster
	cluster *dataCluster // nil while the ceiling is measured
	jobs    uint64       // started so far; each has its own random offsets
}

// open checks the prerequisites and starts the ceiling's nodes.
func (b *ceilingBench) open(ctx context.Context) (err error) {
	if selected(b.cfg.Engines, engineMount) {
		if err := CanMount(); err != nil {
			return err
		}
		if b.fio, err = rawdisk.FindFio(); err != nil {
			return err
		}
	}
	fileBytes := int64(b.cfg.FileBytes)
	if err := benchutil.CheckSpace("--file", b.cfg.Dir, fileBytes*3/2+b.prewriteBytes()*fileNodes*fileDevices); err != nil {
		return err
	}
	if b.cfg.FlameDir != "" {
		if err := os.MkdirAll(b.cfg.FlameDir, 0o755); err != nil {
			return cfs.E("--flames", cfs.KindOf(err), err)
		}
	}
	if b.scratch, err = benchutil.TempDir(b.cfg.Dir); err != nil {
		return err
	}
	b.cfg.Progress.say("starting the ceiling's nodes and prewriting their devices")
	b.ceiling, err = ceiling.Start(ctx, ceiling.Config{Command: b.cfg.NodeCommand, Dir: b.scratch, DataBytes: fileBytes, TLS: b.cfg.TLS})
	return err
}

// close stops all processes and removes the scratch directory, unless the cluster is still in it.
func (b *ceilingBench) close() error {
	err := b.stopCluster()
	if b.ceiling != nil {
		err = errors.Join(err, b.ceiling.Close())
	}
	if b.scratch != "" {
		err = errors.Join(err, os.Remove(b.scratch))
	}
	return err
}

// turns adds the rows to rep, grouped by workload, and returns the turns of one round.
func (b *ceilingBench) turns(rep *Report) []turn {
	var ceilings, clients []turn
	bases := map[string]*Row{}
	for _, w := range ceilingWorkloads {
		if !selected(b.cfg.Shapes, w.name) {
			continue
		}
		base := bases[w.ceilingOp]
		if base == nil {
			base = rep.row(Labels{"op": w.ceilingOp, "engine": engineCeiling}, nil)
			bases[w.ceilingOp] = base
			ceilings = append(ceilings, turn{base, func(ctx context.Context) (Values, error) { return b.ceilingJob(ctx, w) }})
		}
		add := func(engine string, connect connectFunc) {
			row := rep.row(Labels{"op": w.name, "engine": engine}, base)
			row.compare = []Metric{BytesPerSecond, IOPS}
			clients = append(clients, turn{row, func(ctx context.Context) (Values, error) { return b.clusterJob(ctx, row, w, connect) }})
		}
		if selected(b.cfg.Engines, engineMount) {
			add(engineMount, b.connectMount)
		}
		if selected(b.cfg.Engines, engineSDK) && w.sdk != nil {
			add(engineSDK, b.connectSDK)
		}
	}
	return append(ceilings, clients...)
}

// ceilingJob stops the cluster first, because its background work would lower the ceiling.
func (b *ceilingBench) ceilingJob(ctx context.Context, w ceilingWorkload) (Values, error) {
	if err := b.stopCluster(); err != nil {
		return nil, err
	}
	return measureUsage(os.Getpid(), b.ceiling.PIDs(), func() (outcome, error) {
		result, err := w.ceiling(ctx, b.ceiling, time.Duration(b.cfg.Runtime))
		return w.outcome(result), err
	})
}

// profile runs work. If FlameDir is set, it writes a flame graph of the given processes there.
func (b *ceilingBench) profile(row *Row, pids []int, work func() error) error {
	if b.cfg.FlameDir == "" {
		return work()
	}
	recorder, err := StartFlame(FlameConfig{PIDs: pids})
	if err != nil {
		return err
	}
	workErr := work()
	flame, err := recorder.Stop()
	if workErr != nil || err != nil {
		return errors.Join(workErr, err)
	}
	f, err := os.Create(filepath.Join(b.cfg.FlameDir, row.Labels["op"]+"-"+row.Labels["engine"]+".svg"))
	if err != nil {
		return err
	}
	return errors.Join(flame.WriteSVG(f), f.Close())
}
