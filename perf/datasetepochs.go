package perf

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/perf/internal/jobs"
)

// epochPause is the time between two epochs. The kernel's attributes of a live mount expire in it,
// as they do during an epoch over a real data set.
const epochPause = 1100 * time.Millisecond

// epochDir holds the files in a volume. The root of a new mount is listed before the measurement,
// which may prefetch the directories in it.
const epochDir = "/data/set"

// datasetJob returns a job whose first two steps write and read a set of small files.
func datasetJob(name string) jobs.Job {
	all := jobs.All()
	return all[slices.IndexFunc(all, func(j jobs.Job) bool { return j.Name == name })]
}

// epochTurns writes each set of small files to a volume, and takes a snapshot of that.
func (b *datasetBench) epochTurns(ctx context.Context) (turns []turn, _ error) {
	for _, name := range []string{shapeImages, shapeSamples} {
		if !b.has(name) {
			continue
		}
		job, volume := datasetJob(name), "/"+name
		b.cfg.Progress.say("writing %d files of %d bytes", b.cfg.Files, job.RecordBytes)
		err := b.withWriter(ctx, func(root string) error {
			if err := os.Mkdir(root+volume, 0o755); err != nil {
				return err
			}
			if _, err := b.cluster.Admin(ctx, "volume", "create", volume); err != nil {
				return err
			}
			if err := os.MkdirAll(root+volume+epochDir, 0o755); err != nil {
				return err
			}
			return job.Steps[0].Run(ctx, jobs.Trial{Dirs: []string{root + volume + epochDir}, Ops: b.cfg.Files})
		})
		if err == nil {
			_, err = b.cluster.Admin(ctx, "snapshot", "create", volume, "bench")
		}
		if err != nil {
			return nil, cfs.E("write "+name, cfs.KindOf(err), err)
		}
		live := b.twoEpochs(job, "live", [2]*Row{}, "--path", volume)
		snapshot := b.twoEpochs(job, "snapshot", [2]*Row{live[0].row, live[1].row}, "--path", volume+"/.snapshots/bench", "-o", "ro")
		turns = slices.Concat(turns, live, snapshot)
	}
	return turns, nil
}

// twoEpochs returns the turns of the first and the second epoch on one mount.
func (b *datasetBench) twoEpochs(job jobs.Job, on string, bases [2]*Row, flags ...string) []turn {
	epoch := func(i int, state string, before func(context.Context) error) turn {
		row := b.rep.row(Labels{"job": job.Name, "op": "epoch", "state": state, "on": on}, bases[i])
		row.compare = []Metric{IOPS}
		return turn{row, func(ctx context.Context) (Values, error) {
			if err := before(ctx); err != nil {
				return nil, err
			}
			t := jobs.Trial{Dirs: []string{1: b.reader.Point + epochDir}, Ops: b.cfg.Files}
			return b.measure(ctx, t.Ops, 0, func() error { return job.Steps[1].Run(ctx, t) })
		}}
	}
	return []turn{
		epoch(0, StateCold, func(ctx context.Context) error { return b.remount(ctx, flags...) }),
		epoch(1, StateKept, func(ctx context.Context) error { return pause(ctx, epochPause) }),
	}
}

func (b *datasetBench) removeTurns(context.Context) ([]turn, error) {
	if !b.has(shapeRemove) {
		return nil, nil
	}
	return []turn{{b.rep.row(Labels{"job": shapeSamples, "op": shapeRemove, "state": StateFresh}, nil), b.removeFresh}}, nil
}

// removeFresh removes files that another mount has just written, and still holds the leases of.
func (b *datasetBench) removeFresh(ctx context.Context) (v Values, _ error) {
	const dir = "fresh"
	if err := b.remount(ctx); err != nil {
		return nil, err
	}
	err := b.withWriter(ctx, func(root string) (err error) {
		t := jobs.Trial{Dirs: []string{filepath.Join(root, dir)}, Ops: b.cfg.Files}
		if err := os.Mkdir(t.Dirs[0], 0o755); err != nil {
			return err
		}
		if err := datasetJob(shapeSamples).Steps[0].Run(ctx, t); err != nil {
			return err
		}
		v, err = b.measure(ctx, t.Ops, 0, func() error {
			if err := runProgram(ctx, "rm", "-r", filepath.Join(b.reader.Point, dir)); err != nil {
				return err
			}
			return withFile(b.reader.Point, unix.O_RDONLY, unix.Syncfs)
		})
		return err
	})
	return v, err
}

// runProgram runs a program to its end. The error includes its output.
func runProgram(ctx context.Context, name string, args ...string) error {
	if out, err := rawdisk.Command(ctx, name, args...).CombinedOutput(); err != nil {
		return cfs.Errorf("run "+name, cfs.IO, "%w: %s", err, out)
	}
	return nil
}
