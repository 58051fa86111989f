package perf

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// cacheExpiry exceeds the second for which most file systems let the kernel trust names and
	// attributes.
	cacheExpiry = 1300 * time.Millisecond
	// warmUpRuns precede the timed runs of a warm step. Caches can take several runs to fill.
	warmUpRuns = 3
	// repeatLimit, times MinTime, bounds the further passes of a sequence. Without it, a very fast
	// step after a very slow one would take hours.
	repeatLimit = 10
)

// A peerSequence is a list of steps, of which each may use the files of the earlier ones. A pass
// runs them in a new directory, and then removes that. A round repeats passes until every step has
// been timed for PeersConfig.MinTime. Passes have a fixed size, so a fast file system does the same
// work as a slow one, and needs no more space.
type peerSequence struct {
	name  string // selects it in PeersConfig.Jobs; several sequences can share one
	steps []peerStep
	// shared marks a sequence that needs a second mount.
	shared bool
	// continuous marks a sequence of brief steps that leave no background work once they are synced.
	// It waits for an idle machine only at its start.
	continuous bool
	// last marks a sequence that follows all rounds of the others.
	last bool
}

// repetition says how a step comes to last for PeersConfig.MinTime.
type repetition int

const (
	// eachPass runs once in a pass.
	eachPass repetition = iota
	// eachMount can run once for each further mount in a pass, with that one as the second mount.
	eachMount
	// alongside runs once in a pass, but causes no further pass. It lasts as long as the step whose
	// files it uses, and is too brief to be timed for that long.
	alongside
	// fixedTime runs once in a round, for PeersConfig.Runtime.
	fixedTime
	// spaced runs repeatedly in the first pass, each time after the kernel's cache timeouts have
	// expired. The pauses count towards MinTime, but are not timed.
	spaced
	// warm is spaced, after warmUpRuns that are not timed.
	warm
)

// repetitionRules has the part that each kind of step takes in the passes after the first.
var repetitionRules = map[repetition]struct{ causesPasses, joinsPasses bool }{
	eachPass:  {true, true},
	eachMount: {true, true},
	alongside: {false, true},
	fixedTime: {},
	spaced:    {},
	warm:      {},
}

// peerStep is a workload with a row for each peer.
type peerStep struct {
	labels Labels
	metric Metric // by which peers are compared
	repeat repetition

	writes    bool          // its time includes a final sync
	cold      bool          // the machine's caches are dropped first, if that is allowed
	immediate bool          // it measures fresh caches, so it does not wait for an idle machine
	age       time.Duration // the least time since the previous step

	// Only run is timed. It returns rates and latencies, or nothing if metric is Seconds.
	prepare peerAction
	run     func(context.Context, *peerDir) (Values, error)
	check   peerAction
}

// peerAction is work in the directory of a pass.
type peerAction func(context.Context, *peerDir) error

// timed is the run of a step whose metric is Seconds.
func (a peerAction) timed(ctx context.Context, d *peerDir) (Values, error) { return nil, a(ctx, d) }

// sequenceRound is one round of a sequence in one peer.
type sequenceRound struct {
	*peerSequence
	bench   *peerBench
	peer    *peerMounts
	round   int
	tallies []stepTally // by step

	started  bool      // a step has begun
	previous time.Time // when the previous run ended
}

// runSequence returns the values of each step. A step that fails gets a note, and has no values.
func (b *peerBench) runSequence(ctx context.Context, seq *peerSequence, peer *peerMounts, round int) ([]Values, error) {
	r := &sequenceRound{peerSequence: seq, bench: b, peer: peer, round: round, tallies: make([]stepTally, len(seq.steps))}
	if err := r.pass(ctx, 0, len(seq.steps)); err != nil {
		return nil, err
	}
	limit := repeatLimit * time.Duration(b.cfg.MinTime)
	deadline := time.Now().Add(limit)
	for n := 1; r.stepsToRepeat() > 0 && time.Now().Before(deadline); n++ {
		if err := r.pass(ctx, n, r.stepsToRepeat()); err != nil {
			return nil, err
		}
	}
	var values []Values
	for i, step := range seq.steps {
		if r.isShort(i) {
			b.rep.note("%s in %s was timed for less than --min-time: its repetitions may take only %s", step.labels, peer.name, limit)
		}
		values = append(values, r.tallies[i].values(step.metric))
	}
	return values, nil
}

// isShort reports whether step i needs another pass.
func (r *sequenceRound) isShort(i int) bool {
	canRepeat := repetitionRules[r.steps[i].repeat].causesPasses && !r.tallies[0].failed && !r.tallies[i].failed
	return canRepeat && r.tallies[i].timed < time.Duration(r.bench.cfg.MinTime)
}

// stepsToRepeat returns the number of steps up to the last one that needs another pass.
func (r *sequenceRound) stepsToRepeat() int {
	n := len(r.steps)
	for n > 0 && !r.isShort(n-1) {
		n--
	}
	return n
}

// pass runs the first count steps. It returns an error only if the context ends.
func (r *sequenceRound) pass(ctx context.Context, n, count int) error {
	d := r.peer.newDir(r.name, r.round)
	if err := os.Mkdir(d.path, 0o755); err != nil {
		r.fail(0, err)
		return nil
	}
	// All steps depend on the first one.
	for i := 0; i < count && !r.tallies[0].failed; i++ {
		step := &r.steps[i]
		isDone := n > 0 && !repetitionRules[step.repeat].joinsPasses
		if isDone || r.tallies[i].failed {
			continue
		}
		r.bench.cfg.Progress.say("round %d of %d: %s", r.round+1, r.bench.cfg.Rounds, step.labels.with("engine", r.peer.name))
		err := r.runStep(ctx, step, d, &r.tallies[i])
		if ctx.Err() != nil {
			return cfs.E("measure", cfs.Canceled, context.Cause(ctx))
		}
		if err != nil {
			r.fail(i, err)
		}
	}
	// Files that stay would fill the devices, so they end the round.
	if err := errors.Join(os.RemoveAll(d.path), r.sync()); err != nil {
		r.fail(0, fmt.Errorf("remove its files: %w", err))
	}
	return nil
}

func (r *sequenceRound) fail(i int, err error) {
	r.tallies[i].failed = true
	r.bench.rep.note("%s in %s failed: %v", r.steps[i].labels, r.peer.name, err)
}

// runStep runs a step as often as it can in one pass.
func (r *sequenceRound) runStep(ctx context.Context, step *peerStep, d *peerDir, tally *stepTally) error {
	if step.prepare != nil {
		if err := errors.Join(step.prepare(ctx, d), r.sync()); err != nil {
			return cfs.E("prepare", cfs.KindOf(err), err)
		}
	}
	if err := r.settle(ctx, step); err != nil {
		return err
	}
	if err := pause(ctx, step.age-time.Since(r.previous)); err != nil {
		return err
	}
	if step.repeat == spaced || step.repeat == warm {
		return r.runSpaced(ctx, step, d, tally)
	}
	err := r.timeRun(ctx, step, d, tally)
	if step.repeat != eachMount {
		return err
	}
	for next := 1; err == nil && next < len(d.others) && tally.timed < time.Duration(r.bench.cfg.MinTime); next++ {
		if err = r.settle(ctx, step); err == nil {
			err = r.timeRun(ctx, step, d.withSecond(next), tally)
		}
	}
	return err
}

func (r *sequenceRound) runSpaced(ctx context.Context, step *peerStep, d *peerDir, tally *stepTally) (err error) {
	runLater := func(tally *stepTally) error {
		if err := pause(ctx, r.bench.expiry); err != nil {
			return err
		}
		return r.timeRun(ctx, step, d, tally)
	}
	if step.repeat == warm && !r.bench.cfg.Quick {
		for i := 0; i < warmUpRuns && err == nil; i++ {
			err = runLater(new(stepTally))
		}
	}
	deadline := time.Now().Add(time.Duration(r.bench.cfg.MinTime))
	for more := true; more && err == nil; more = time.Now().Before(deadline) {
		err = runLater(tally)
	}
	return err
}

// settle brings the machine into the state in which a step starts.
func (r *sequenceRound) settle(ctx context.Context, step *peerStep) error {
	// Dropping comes first, because evicted inodes cause work in a file system's daemon.
	if step.cold {
		if err := r.bench.host.dropCaches(); err != nil {
			return err
		}
	}
	continues := r.continuous && r.started
	r.started = true
	limit := time.Duration(r.bench.cfg.Settle)
	if limit == 0 || step.immediate || continues {
		return nil
	}
	idle, err := r.bench.host.awaitIdle(ctx, limit)
	if err == nil && !idle {
		r.bench.rep.note("%s in %s started on a machine that was still busy after %s (--settle)", step.labels, r.peer.name, limit)
	}
	return err
}

// timeRun runs a step once, and adds the result to tally.
func (r *sequenceRound) timeRun(ctx context.Context, step *peerStep, d *peerDir, tally *stepTally) (err error) {
	before, beforeErr := r.bench.host.counters()
	var run stepRun
	start := time.Now()
	run.values, err = step.run(ctx, d)
	run.elapsed = time.Since(start)
	if err == nil && step.writes {
		err = r.sync()
		run.sync = time.Since(start) - run.elapsed
	}
	if err != nil {
		return err
	}
	r.previous = time.Now()
	if after, err := r.bench.host.counters(); err == nil && beforeErr == nil {
		run.disk = Values{DiskReadBytes: after.readBytes - before.readBytes, DiskWrittenBytes: after.writtenBytes - before.writtenBytes}
	}
	tally.add(run)
	if step.check != nil {
		return step.check(ctx, d)
	}
	return nil
}

// sync makes all that the sequence has written durable.
func (r *sequenceRound) sync() error {
	err := r.peer.sync(r.shared)
	// Some file systems acknowledge an fsync while the data is in their servers' page cache.
	if r.bench.host.syncAll != nil {
		r.bench.host.syncAll()
	}
	return err
}
