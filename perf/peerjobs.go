package perf

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/jobs"
)

const (
	// allJobs, in PeersConfig.Jobs, selects the jobs that run by default.
	allJobs     = "all"
	maxJobScale = 1000
	// sharedDirTimeout limits the wait for a new directory to appear on another mount.
	sharedDirTimeout = 3 * time.Second
)

// peerIndex returns the index of the first peer with the given name, or -1.
func peerIndex(peers []Peer, name string) int {
	return slices.IndexFunc(peers, func(p Peer) bool { return p.Name == name })
}

func (c *PeersConfig) checkJobs() error {
	for i, p := range c.SecondMounts {
		if peerIndex(c.Peers, p.Name) < 0 {
			return cfs.Errorf("--second", cfs.Usage, "unknown name %q: want NAME=DIR with the name of a directory argument", p.Name)
		}
		if slices.Index(c.SecondMounts, p) != i {
			return cfs.Errorf("--second", cfs.Usage, "duplicate mount %s of %q", p.Dir, p.Name)
		}
	}
	for _, name := range c.Jobs {
		if err := checkJobName("--job", name, allJobs, slices.Concat(jobs.All(), jobs.Metadata())); err != nil {
			return err
		}
	}
	if len(c.Jobs) > 0 && len(c.SecondMounts) == 0 {
		return cfs.Errorf("--job", cfs.Usage, "requires --second")
	}
	if valid := c.JobScale > 0 && c.JobScale <= maxJobScale; !valid && len(c.SecondMounts) > 0 {
		return cfs.Errorf("--job-scale", cfs.Usage, "invalid value %g: want more than 0 and at most %d", c.JobScale, maxJobScale)
	}
	return nil
}

// findOtherMounts verifies that each further mount shows the directory created on the first.
func (b *peerBench) findOtherMounts(ctx context.Context) error {
	for _, m := range b.cfg.SecondMounts {
		i := peerIndex(b.cfg.Peers, m.Name)
		d := b.dirs[i]
		other := filepath.Join(m.Dir, filepath.Base(d.path))
		if err := awaitDir(ctx, other); err != nil {
			return cfs.Errorf("--second", cfs.KindOf(err), "%s does not show the files of %s: %w", m.Dir, b.cfg.Peers[i].Dir, err)
		}
		d.others = append(d.others, other)
	}
	for i, d := range b.dirs {
		if name := b.cfg.Peers[i].Name; len(d.others) == 0 {
			b.rep.note("skipping the jobs in %s: no second mount (--second)", name)
		} else {
			b.rep.note("the jobs in %s have %d mounts", name, 1+len(d.others))
		}
	}
	return nil
}

func awaitDir(ctx context.Context, dir string) error {
	return poll(ctx, "wait for a new directory", sharedDirTimeout, func() (bool, error) {
		_, err := os.Stat(dir)
		return err == nil, err
	})
}

// selectedJobs returns the jobs to run. Those of jobs.Metadata run only by name, because their
// pauses would double the time of a comparison.
func (c *PeersConfig) selectedJobs() []jobs.Job {
	unnamed := func(job jobs.Job) bool { return !slices.Contains(c.Jobs, job.Name) }
	selected := jobs.All()
	if len(c.Jobs) > 0 && !slices.Contains(c.Jobs, allJobs) {
		selected = slices.DeleteFunc(selected, unnamed)
	}
	return append(selected, slices.DeleteFunc(jobs.Metadata(), unnamed)...)
}

// jobTurns returns the turns of the selected jobs. A peer finishes a job before the next begins it.
func (b *peerBench) jobTurns() (turns []turn) {
	for _, job := range b.cfg.selectedJobs() {
		job.Ops = max(1, int(float64(job.Ops)*b.cfg.JobScale))
		// Without a remount, a second epoch would measure only the caches.
		job.Steps = slices.DeleteFunc(job.Steps, func(s jobs.Step) bool { return s.NonOwner })
		metric := IOPS
		if job.Bandwidth {
			metric = BytesPerSecond
		}
		bases := make([]*Row, len(job.Steps))
		for i, d := range b.dirs {
			if len(d.others) == 0 {
				continue
			}
			run := &peerJob{Job: job}
			for s, step := range job.Steps {
				w := peerWork{Labels{"job": job.Name, "op": step.Name}, metric, func(ctx context.Context, d *peerDir) (Values, error) {
					return run.step(ctx, d, s)
				}}
				t := b.turn(w, i, bases[s])
				turns, bases[s] = append(turns, t), cmp.Or(bases[s], t.row)
			}
		}
	}
	return turns
}

// peerJob is the state of a job in one file system.
type peerJob struct {
	jobs.Job
	failed bool // in an earlier step of this round
}

// step times step i. The first step creates the job's directory, and the last or a failed one
// removes it. Steps after a failure have no result.
func (j *peerJob) step(ctx context.Context, d *peerDir, i int) (_ Values, err error) {
	if i > 0 && j.failed {
		return Values{}, nil
	}
	// Each round has a new name, because another mount may have cached the old one.
	step, name := j.Steps[i], fmt.Sprint(j.Name, "-", d.round)
	t := jobs.Trial{Dirs: []string{d.join(name)}, Ops: j.Ops}
	for _, other := range d.others {
		t.Dirs = append(t.Dirs, filepath.Join(other, name))
	}
	defer func() {
		if j.failed = err != nil; j.failed || i == len(j.Steps)-1 {
			err = errors.Join(err, os.RemoveAll(t.Dirs[0]))
		}
	}()
	if i == 0 {
		if err := os.Mkdir(t.Dirs[0], 0o755); err != nil {
			return nil, err
		}
	}
	if err := pause(ctx, step.Settle); err != nil {
		return nil, err
	}
	start := time.Now()
	err = step.Run(ctx, t)
	rate := float64(t.Ops) / time.Since(start).Seconds()
	if err == nil && step.Check != nil {
		err = step.Check(ctx, t)
	}
	return Values{IOPS: rate, BytesPerSecond: rate * float64(j.RecordBytes)}, err
}
