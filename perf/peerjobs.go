package perf

import (
	"context"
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
		if slices.Contains(oneMountJobs, name) {
			continue
		}
		if err := checkJobName("--job", name, slices.Concat(jobs.All(), jobs.Metadata()), append([]string{allJobs}, oneMountJobs...)...); err != nil {
			return err
		}
		if len(c.SecondMounts) == 0 {
			return cfs.Errorf("--job", cfs.Usage, "%s requires --second", name)
		}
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
		peer := b.peers[i]
		other := filepath.Join(m.Dir, filepath.Base(peer.roots[0]))
		if err := awaitDir(ctx, other); err != nil {
			return cfs.Errorf("--second", cfs.KindOf(err), "%s does not show the files of %s: %w", m.Dir, b.cfg.Peers[i].Dir, err)
		}
		if err := peer.addMount(other); err != nil {
			return cfs.E("create a directory in "+m.Dir, cfs.KindOf(err), err)
		}
	}
	if len(b.cfg.selectedJobs()) == 0 {
		return nil
	}
	for _, peer := range b.peers {
		if len(peer.roots) == 1 {
			b.rep.note("skipping the jobs in %s: no second mount (--second)", peer.name)
		} else {
			b.rep.note("the jobs in %s have %d mounts", peer.name, len(peer.roots))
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

// jobSequences returns the selected jobs.
func (c *PeersConfig) jobSequences() (all []peerSequence) {
	for _, job := range c.selectedJobs() {
		job.Ops = max(1, int(float64(job.Ops)*c.JobScale))
		seq := peerSequence{name: job.Name, shared: true}
		for _, step := range job.Steps {
			// Without a remount, a second epoch would measure only the caches.
			if !step.NonOwner {
				seq.steps = append(seq.steps, jobStep(job, step))
			}
		}
		all = append(all, seq)
	}
	return all
}

func jobStep(job jobs.Job, step jobs.Step) peerStep {
	trial := func(d *peerDir) jobs.Trial {
		return jobs.Trial{Dirs: append([]string{d.path}, d.others...), Ops: job.Ops}
	}
	s := peerStep{
		labels: Labels{"job": job.Name, "op": step.Name}, metric: IOPS, age: step.Settle,
		writes: step.Access == jobs.Writes, cold: step.Access != jobs.Writes,
		run: func(ctx context.Context, d *peerDir) (Values, error) {
			start := time.Now()
			err := step.Run(ctx, trial(d))
			rate := float64(job.Ops) / time.Since(start).Seconds()
			return Values{IOPS: rate, BytesPerSecond: rate * float64(job.RecordBytes)}, err
		},
	}
	if job.Bandwidth {
		s.metric = BytesPerSecond
	}
	if step.Access == jobs.ReadsOnSecond {
		s.repeat = eachMount
	}
	if step.Check != nil {
		s.check = func(ctx context.Context, d *peerDir) error { return step.Check(ctx, trial(d)) }
	}
	return s
}
