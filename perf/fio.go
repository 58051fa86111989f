package perf

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/internal/units"
)

// FioConfig runs fio on a disk or in a directory, and beside it in another one.
type FioConfig struct {
	Disk DiskConfig
	// Dir is a directory in which the files are made, and removed at the end, instead of
	// Disk.Path.
	Dir string
	// Beside is a directory in which the same is done in turns, to compare with; empty for none.
	Beside string
	// JobFile is one of fio's own, to be run instead of our jobs; then Disk.SizeBytes, Runtime
	// and Seed are not used.
	JobFile string
	// ReadOnly is for those of our jobs that read, or a job file that does no other thing.
	ReadOnly bool
	Runtime  time.Duration
	Rounds   int
	Seed     uint64
	Progress Progress
}

// The places of rows that are compared, under the label on.
const (
	OnHere   = "here"
	OnBeside = "beside"
)

// referenceJobs are the machine's own limit: what a bulk write and read, small
// random operations and a durable small write can be at best.
var referenceJobs = []struct {
	rw    string
	bytes int
	depth int
	sync  bool
}{
	{Write, 1 << 20, 8, false},
	{Read, 1 << 20, 8, false},
	{Write, 256 << 10, 8, false},
	{RandWrite, 4 << 10, 32, false},
	{Write, 4 << 10, 1, true},
	{RandRead, 4 << 10, 1, false},
	{RandRead, 4 << 10, 32, false},
	{RandRead, 4 << 10, 128, false},
}

// check refuses what cannot be run. The kind is Usage.
func (c *FioConfig) check() error {
	if (c.Dir == "") == (c.Disk.Path == "") {
		return cfs.Errorf("--dir, --device", cfs.Usage, "exactly one is required")
	}
	if c.JobFile != "" && c.Beside != "" && c.Dir == "" {
		return cfs.Errorf("--beside", cfs.Usage, "with a job file, it requires --dir instead of --device")
	}
	if c.JobFile != "" && c.Dir != "" && c.ReadOnly {
		return cfs.Errorf("--read-only", cfs.Usage, "with a job file, it requires --device: files in a directory must be written first")
	}
	return checkRounds(c.Rounds)
}

func (c *FioConfig) use() diskUse {
	if c.ReadOnly {
		return toRead
	}
	return toWrite
}

// BenchFio runs the reference jobs, or those of a file, through fio, in turn. Rows have the
// labels rw, bs, depth, engine and sync, or job and rw; with Beside also on.
func BenchFio(ctx context.Context, cfg FioConfig) (rep *Report, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	fio, err := rawdisk.FindFio()
	if err != nil {
		return nil, err
	}
	b := &fioBench{cfg: &cfg, fio: fio, rep: newReport("fio", cfg.Dir+cfg.Disk.Path)}
	defer func() { rep, err = afterCleanup(rep, err, b.close()) }()
	if cfg.Beside != "" {
		b.rep.Device += ", compared with " + cfg.Beside
	}
	run := b.ownJobs
	if cfg.JobFile != "" {
		run = b.fileJobs
	}
	if err := run(ctx); err != nil {
		return nil, err
	}
	return b.rep.finish(), nil
}

// fioBench is a FioConfig at work.
type fioBench struct {
	cfg    *FioConfig
	fio    string
	rep    *Report
	closes []func() error
}

func (b *fioBench) close() error {
	var err error
	for i := len(b.closes) - 1; i >= 0; i-- {
		err = errors.Join(err, b.closes[i]())
	}
	return err
}

// fioPlace is where jobs run.
type fioPlace struct {
	on  string // the label; empty where nothing is compared
	dir string // in which files are made; empty for Disk.Path
}

// places are the base of ratios first.
func (b *fioBench) places() []fioPlace {
	if b.cfg.Beside == "" {
		return []fioPlace{{"", b.cfg.Dir}}
	}
	return []fioPlace{{OnBeside, b.cfg.Beside}, {OnHere, b.cfg.Dir}}
}

// scratchDir is a new directory in one, removed by close.
func (b *fioBench) scratchDir(dir string) (string, error) {
	path, err := os.MkdirTemp(dir, "cfs-perf-")
	if err == nil {
		b.closes = append(b.closes, func() error { return os.RemoveAll(path) })
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return "", cfs.E("create a directory in "+dir, cfs.KindOf(err), err)
	}
	return path, nil
}

// ownJobs runs the reference jobs, each in every place before the next one.
func (b *fioBench) ownJobs(ctx context.Context) error {
	var disks []*disk
	for _, place := range b.places() {
		cfg := b.cfg.Disk
		if place.dir != "" {
			dir, err := b.scratchDir(place.dir)
			if err != nil {
				return err
			}
			cfg.Path = filepath.Join(dir, "data")
		}
		d, err := openDisk(ctx, cfg, b.cfg.use(), b.cfg.Progress)
		if err != nil {
			return err
		}
		b.closes = append(b.closes, d.close)
		for _, text := range d.notes {
			b.rep.note("%s", text)
		}
		disks = append(disks, d)
	}
	var turns []turn
	for _, ref := range referenceJobs {
		var base *Row
		for i, place := range b.places() {
			d := disks[i]
			job := Job{
				Path: d.path, SizeBytes: d.sizeBytes, BlockBytes: ref.bytes, Depth: ref.depth, RW: ref.rw,
				Sync: ref.sync, Runtime: b.cfg.Runtime, Seed: b.cfg.Seed, Buffered: d.buffered,
			}
			if job.writes() && b.cfg.ReadOnly {
				continue
			}
			if err := job.check(); err != nil {
				return err
			}
			run, err := fioTurn(job, b.rep)
			if err != nil {
				return err
			}
			labels := Labels{"rw": job.RW, "bs": units.Bytes(job.BlockBytes).String(), "depth": strconv.Itoa(job.Depth), "engine": EngineFio}
			if job.Sync {
				labels["sync"] = "dsync"
			}
			row := b.rep.row(labels.on(place), base)
			base = row
			turns = append(turns, turn{row, run})
		}
	}
	return interleave(ctx, b.cfg.Rounds, turns, b.cfg.Progress)
}

// on is l with the place, where there are two.
func (l Labels) on(place fioPlace) Labels {
	if place.on == "" {
		return l
	}
	return l.with("on", place.on)
}

// fileJobs runs the whole file in every place, in turns.
func (b *fioBench) fileJobs(ctx context.Context) error {
	file := rawdisk.JobFile{Fio: b.fio, Path: b.cfg.JobFile, File: b.cfg.Disk.Path, ReadOnly: b.cfg.ReadOnly}
	if err := file.Check(ctx); err != nil {
		return err
	}
	b.rep.note("job file: %s", b.cfg.JobFile)
	var files []rawdisk.JobFile
	for _, place := range b.places() {
		there := file
		if place.dir == "" {
			d, err := openDisk(ctx, b.cfg.Disk, b.cfg.use(), b.cfg.Progress)
			if err != nil {
				return err
			}
			b.closes = append(b.closes, d.close)
			there.File = d.path
		} else {
			var err error
			if there.Dir, err = b.scratchDir(place.dir); err != nil {
				return err
			}
		}
		files = append(files, there)
	}
	for round := range b.cfg.Rounds {
		for i, place := range b.places() {
			b.cfg.Progress.say("round %d of %d: %s", round+1, b.cfg.Rounds, strings.TrimSpace(b.cfg.JobFile+" "+place.on))
			results, err := files[i].Run(ctx)
			if err != nil {
				return err
			}
			b.take(place, results)
		}
	}
	return nil
}

// take adds a round of a job file to the rows, which the first one makes.
func (b *fioBench) take(place fioPlace, results []rawdisk.JobResult) {
	for _, res := range results {
		b.rep.Machine.Fio = res.Version
		labels := Labels{"job": res.Job, "rw": res.RW}
		row, ok := b.rep.find(labels.on(place))
		if !ok {
			base, _ := b.rep.find(labels.with("on", OnBeside))
			row = b.rep.row(labels.on(place), base)
		}
		row.Rounds = append(row.Rounds, fioValues(&res.Result))
	}
}

// fioValues are the numbers of a job.
func fioValues(res *rawdisk.Result) Values {
	return Values{
		IOPS: res.OpsPerSecond, BytesPerSecond: res.BytesPerSecond,
		P50: micros(res.P50), P99: micros(res.P99), P999: micros(res.P999),
		CPUPerOp: micros(res.CPU) / float64(res.Ops),
	}
}
