package fuse

import (
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
)

// stopPoll is the interval at which a mount with stopped jobs looks for their end.
const stopPoll = time.Second

// stopWatcher logs and counts the stopped jobs, and ends the stops of those that have ended.
type stopWatcher struct {
	fs *fileSystem

	mu      sync.Mutex
	watched map[loss.Writer]watchedStop // replaced by each sweep
}

type watchedStop struct {
	sighting
	// logged is set while the log's last word is that the job is stopped. name is from then.
	logged bool
	name   string
	// passedOn is set once the log says that the stop has passed to its user.
	passedOn bool
}

func newStopWatcher(fs *fileSystem) *stopWatcher {
	w := &stopWatcher{fs: fs}
	fs.ledger.SetSurvey(w.stateNow)
	return w
}

func (w *stopWatcher) last(stop loss.Stop) watchedStop {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.watched[stop.Writer]
}

// stateNow returns the state of a job without waiting for the next sweep.
func (w *stopWatcher) stateNow(stop loss.Stop) loss.JobState {
	if newJobSurvey(w.fs).recheck(stop, w.last(stop).sighting).state == loss.Running {
		return loss.Running
	}
	// As in a sweep, it takes two searches to end a job.
	return newJobSurvey(w.fs).look(stop, false).state
}

// run returns when done is closed. It sleeps while no job is stopped.
func (w *stopWatcher) run(done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-w.fs.ledger.StopsChanged():
		}
		for w.sweep() {
			select {
			case <-done:
				return
			case <-time.After(stopPoll):
			}
		}
	}
}

// sweep looks at every stop, and reports whether any job may still end.
func (w *stopWatcher) sweep() (more bool) {
	ledger, survey := w.fs.ledger, newJobSurvey(w.fs)
	stops, watched := ledger.Stops(cfs.AnyUser), map[loss.Writer]watchedStop{}
	for _, stop := range stops {
		last := w.last(stop)
		now := last
		now.sighting = survey.recheck(stop, last.sighting)
		more = more || stop.State != loss.Ended
		if now.state == loss.Running && !now.logged {
			now.logged, now.name = true, survey.name(stop, now.sighting)
			w.fs.log.Error(`a job has lost changes, and is stopped: its further changes fail until it ends or "cfs losses clear" frees it`,
				"job", now.name, "user", stop.User.String())
		}
		// A process that forks and exits during a search can escape it, so it takes two to end a stop.
		if isConfirmed := now.state == last.state; isConfirmed && now.state != stop.State {
			ledger.SetJobState(stop, now.state)
		}
		if now.state != loss.Running && last.state != loss.Running && now.logged {
			now.logged = false
			w.fs.log.Info("a stopped job has ended", "job", now.name, "user", stop.User.String())
		}
		if stop.IsPassedOn() && !now.passedOn {
			w.fs.log.Error(`a job has ended without seeing its loss, so its user is stopped until "cfs losses clear" is run`,
				"job", now.name, "user", stop.Job().User.String())
		}
		now.members, now.passedOn = nil, stop.IsPassedOn()
		watched[stop.Writer] = now
	}
	w.mu.Lock()
	w.watched = watched
	w.mu.Unlock()
	w.fs.metrics.stopped.Set(float64(ledger.StoppedJobs()))
	return more
}
