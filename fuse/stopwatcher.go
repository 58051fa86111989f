package fuse

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
)

// stopPoll is the interval at which a mount with stopped jobs looks for their end.
const stopPoll = time.Second

// stopWatcher logs and counts the stopped jobs, and ends the stops of those that have ended.
type stopWatcher struct {
	fs      *fileSystem
	watched map[loss.Writer]watchedStop
}

type watchedStop struct {
	sighting
	// logged is set while the log's last word is that the job is stopped. name is from then.
	logged bool
	name   string
}

func newStopWatcher(fs *fileSystem) *stopWatcher { return &stopWatcher{fs: fs} }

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

// sweep looks at every stop, and reports whether there was any.
func (w *stopWatcher) sweep() bool {
	ledger, survey := w.fs.ledger, newJobSurvey(w.fs)
	stops, watched := ledger.Stops(cfs.AnyUser), map[loss.Writer]watchedStop{}
	for _, stop := range stops {
		last := w.watched[stop.Writer]
		now := last
		now.sighting = survey.recheck(stop, last.sighting)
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
		now.members = nil
		watched[stop.Writer] = now
	}
	w.watched = watched
	w.fs.metrics.stopped.Set(float64(ledger.StoppedJobs()))
	return len(stops) > 0
}
