package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxAttempts is how often a bench runs when a hard target is missed: the machine
	// may have been busy. All but the first have laterRounds times the rounds.
	maxAttempts = 3
	laterRounds = 2
	// scratchName is the file that benches of a gate share.
	scratchName = "disk"
	logFileName = "log"
)

// benchPlan is a bench with its parameters, as a target file has them.
type benchPlan interface {
	// valid refuses what cannot be run on a file of so many bytes.
	valid(sizeBytes int64) error
	// run runs it with times the rounds.
	run(ctx context.Context, g *gateRun, f *TargetFile, times int) (*Report, error)
}

// benchKind is a bench that target files may ask for.
type benchKind struct {
	plan  func() benchPlan
	layer string // that it measures alone; empty where rows say what each layer does
	disk  bool   // it works on one: the kernel's histograms are about it
	// servers says that its work is done by a cluster's processes, not by this one.
	servers bool
}

var benchTable = map[string]benchKind{
	"io":      {func() benchPlan { return &IOConfig{} }, "iopath", true, false},
	"log":     {func() benchPlan { return &LogConfig{} }, "", true, false},
	"open":    {func() benchPlan { return &OpenConfig{} }, "nvme", true, false},
	"clean":   {func() benchPlan { return &CleanConfig{} }, "nvme", false, false},
	"ec":      {func() benchPlan { return &ECConfig{} }, "ec", false, false},
	"wire":    {func() benchPlan { return &WireConfig{} }, "wire", false, false},
	"file":    {func() benchPlan { return &FileConfig{} }, "", true, true},
	"fuse":    {func() benchPlan { return &FuseConfig{} }, "fuse", false, true},
	"optrace": {func() benchPlan { return &OptraceConfig{} }, "optrace", false, true},
	"meta":    {func() benchPlan { return &MetaConfig{} }, "", true, true},
	"counts":  {func() benchPlan { return &countsConfig{} }, "", false, true},
	"costs":   {func() benchPlan { return &costsConfig{} }, "", false, true},
	"ceiling": {func() benchPlan { return &CeilingConfig{} }, "", true, true},
	"dataset": {func() benchPlan { return &DatasetConfig{} }, "fuse", true, true},

	"replication": {func() benchPlan { return &ReplicationConfig{} }, "replication", false, true},
}

func benchNames() []string { return sortedKeys(benchTable) }

func (c *IOConfig) valid(sizeBytes int64) error {
	c.Disk.SizeBytes = sizeBytes
	return c.check()
}

func (c *IOConfig) run(ctx context.Context, g *gateRun, f *TargetFile, times int) (*Report, error) {
	d, err := g.scratch(ctx, int64(f.Size))
	if err != nil {
		return nil, err
	}
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	return benchIO(ctx, cfg, d)
}

func (c *LogConfig) valid(sizeBytes int64) error {
	c.Disk.SizeBytes = sizeBytes
	return c.check()
}

func (c *LogConfig) run(ctx context.Context, g *gateRun, f *TargetFile, times int) (*Report, error) {
	d, err := g.scratch(ctx, int64(f.Size))
	if err != nil {
		return nil, err
	}
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	return benchLog(ctx, cfg, d)
}

func (c *OpenConfig) valid(int64) error { return c.check() }

func (c *OpenConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress, cfg.Kill = c.Rounds*times, g.progress, g.cfg.Kill
	cfg.Disk = DiskConfig{Path: filepath.Join(g.dir, logFileName)}
	return BenchOpen(ctx, cfg)
}

func (c *CleanConfig) valid(int64) error { return c.check() }

func (c *CleanConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	return BenchClean(ctx, cfg)
}

func (c *ECConfig) valid(int64) error { return c.check() }

func (c *ECConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	return BenchEC(ctx, cfg)
}

func (c *WireConfig) valid(int64) error { return c.check() }

func (c *WireConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	return BenchWire(ctx, cfg)
}

func (c *FileConfig) valid(int64) error { return c.Check() }

func (c *FileConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	if err := CanMount(); err != nil {
		return nil, err
	}
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	cfg.Cfs, cfg.Dir = g.cfg.Cfs, g.dir
	return BenchFile(ctx, cfg)
}

func (c *FuseConfig) valid(int64) error { return c.check() }

func (c *FuseConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	cfg.Cfs, cfg.Dir = g.cfg.Cfs, g.dir
	rep, err := BenchFuse(ctx, cfg)
	if err != nil {
		return nil, err
	}
	rep.lacks("engine", fuseTransports)
	return rep, nil
}

func (c *OptraceConfig) valid(int64) error { return c.check() }

func (c *OptraceConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	cfg.Cfs, cfg.Dir = g.cfg.Cfs, g.dir
	return BenchOptrace(ctx, cfg)
}

func (c *MetaConfig) valid(int64) error { return c.check() }

func (c *MetaConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.Progress = c.Rounds*times, g.progress
	cfg.Cfs, cfg.Dir, cfg.Load = g.cfg.Cfs, g.dir, g.cfg.Load
	return BenchMeta(ctx, cfg)
}

func (c *countsConfig) run(ctx context.Context, g *gateRun, _ *TargetFile, times int) (*Report, error) {
	cfg := *c
	cfg.Rounds, cfg.progress = c.Rounds*times, g.progress
	cfg.cfs, cfg.dir = g.cfg.Cfs, g.dir
	if len(cfg.Jobs) > 0 {
		return benchJobCounts(ctx, cfg)
	}
	return benchCounts(ctx, cfg)
}

// GateConfig says what a gate runs.
type GateConfig struct {
	Name  string // of the profile, for the report
	Files []*TargetFile
	// Dir is where the benches' files go, below a new directory that is removed; it is
	// the disk that is measured.
	Dir string
	// Cfs is FileConfig's.
	Cfs string
	// Kill is OpenConfig's.
	Kill func(ctx context.Context, cfg FillConfig) error
	// Load is MetaConfig's.
	Load func(ctx context.Context, b BulkNamespace) error
	// CeilingNodeCommand is CeilingConfig.NodeCommand.
	CeilingNodeCommand []string
	// Histograms has latencies kept for GateReport.WriteHTML, those of the kernel too.
	Histograms bool
	// Baseline is what targets that allow a change are compared with; nil for nothing.
	Baseline Baseline
	Progress Progress
}

// GateReport is the outcome of a gate.
type GateReport struct {
	Profile  string    `json:"profile"`
	Machine  Machine   `json:"machine"`
	Verdicts []Verdict `json:"verdicts"`
	Reports  []*Report `json:"reports"` // of every bench and attempt
	Notes    []string  `json:"notes,omitempty"`
}

// Missed returns the names of the limits and hard targets that were missed, and of all targets
// whose bench failed.
func (r *GateReport) Missed() []string {
	return r.names(func(v *Verdict) bool {
		return !v.Unmeasurable && (v.Failed != "" || v.fails())
	})
}

// Unmeasured are the names of the targets for which this machine lacks something.
// It omits optional targets.
func (r *GateReport) Unmeasured() []string {
	return r.names(func(v *Verdict) bool { return v.Unmeasurable && !v.Optional })
}

func (r *GateReport) names(of func(v *Verdict) bool) []string {
	var names []string
	for i := range r.Verdicts {
		if of(&r.Verdicts[i]) {
			names = append(names, r.Verdicts[i].Name)
		}
	}
	return names
}

// gateRun is a gate at work.
type gateRun struct {
	cfg      *GateConfig
	dir      string
	progress Progress
	disk     *disk // made when the first bench wants it
}

// RunGate runs the benches of all files, one after the other, each once for all of
// its targets, and again while a hard target is missed, up to three times in all.
// Missed targets, and benches that fail, are in the report. The error is Canceled, or
// says that there is nowhere to measure.
func RunGate(ctx context.Context, cfg GateConfig) (rep *GateReport, err error) {
	dir, err := os.MkdirTemp(cfg.Dir, "cfs-perf-")
	if err != nil {
		return nil, cfs.E("create a temporary directory", cfs.KindOf(err), err)
	}
	g := &gateRun{cfg: &cfg, dir: dir, progress: cfg.Progress}
	defer func() {
		if g.disk != nil {
			err = errors.Join(err, g.disk.close())
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	rep = &GateReport{Profile: cfg.Name, Machine: thisMachine()}
	o, err := openObserver(cfg.Files, cfg.Histograms)
	if err != nil {
		rep.Notes = append(rep.Notes, "the kernel histograms are incomplete: "+err.Error())
	}
	defer func() { err = errors.Join(err, o.close()) }()
	for i, f := range cfg.Files {
		g.progress = func(text string) { cfg.Progress.say("[%d/%d] %s: %s", i+1, len(cfg.Files), f.Path, text) }
		verdicts, reports, err := attempt(f, cfg.Baseline, func(times int) (*Report, error) {
			return o.watch(ctx, f, func(ctx context.Context) (*Report, error) { return f.plan.run(ctx, g, f, times) })
		})
		if ctx.Err() != nil {
			return nil, cfs.E(f.Path, cfs.Canceled, context.Cause(ctx))
		}
		for j := range verdicts {
			if err != nil {
				verdicts[j].Failed, verdicts[j].Met = err.Error(), false
				verdicts[j].Unmeasurable = cfs.KindOf(err) == cfs.Unsupported
			}
		}
		rep.Verdicts = append(rep.Verdicts, verdicts...)
		for _, r := range reports {
			rep.Reports = append(rep.Reports, r)
			if r.Machine.Fio != "" {
				rep.Machine.Fio = r.Machine.Fio
			}
		}
	}
	return rep, nil
}

// attempt runs a file's bench until its hard targets are met, at most maxAttempts
// times; of each target the best attempt counts. A limit causes no retry and must hold in every
// attempt. With an error, the verdicts say what there was until then.
func attempt(f *TargetFile, baseline Baseline, run func(times int) (*Report, error)) (verdicts []Verdict, reports []*Report, err error) {
	for _, t := range f.Targets {
		verdicts = append(verdicts, Verdict{Target: t, File: f.Path, Bench: f.Bench})
	}
	times := 1
	for range maxAttempts {
		begun := time.Now()
		r, err := run(times)
		if err != nil {
			return verdicts, reports, err
		}
		r.Seconds = time.Since(begun).Seconds()
		reports = append(reports, r)
		again := false
		for i := range verdicts {
			v := &verdicts[i]
			err := v.take(r, baseline.of(v.Name))
			if cfs.KindOf(err) == cfs.Unsupported {
				v.Failed, v.Unmeasurable = err.Error(), true
				continue
			}
			if err != nil {
				return verdicts, reports, err
			}
			again = again || v.missed() && v.Kind == KindHard
		}
		if !again {
			break
		}
		times = laterRounds
	}
	return verdicts, reports, nil
}

// scratch is the shared file, seen as one of so many bytes.
func (g *gateRun) scratch(ctx context.Context, sizeBytes int64) (*disk, error) {
	if g.disk == nil {
		most := sizeBytes
		for _, f := range g.cfg.Files {
			most = max(most, int64(f.Size))
		}
		d, err := openDisk(ctx, DiskConfig{Path: filepath.Join(g.dir, scratchName), SizeBytes: most}, toWrite, g.progress)
		if err != nil {
			return nil, err
		}
		g.disk = d
	}
	part := *g.disk
	part.sizeBytes = sizeBytes
	return &part, nil
}
