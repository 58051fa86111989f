package raftmeta

import (
	"sync/atomic"
	"time"
)

const (
	// hungAfter is how long a job may go without progress before the thread counts as hung. It covers
	// the commit of the largest batch, which reports none.
	hungAfter = 2 * time.Second
	// maxJobTime catches a job that makes progress and never ends.
	maxJobTime = time.Minute
)

// applyThread is the goroutine on which the state machine runs, so that the Raft loop can send
// heartbeats meanwhile. It runs one job at a time. Only the loop calls its methods.
type applyThread struct {
	jobs chan func()
	done chan struct{} // whoever receives from it must clear busy
	busy bool
	// progress is increased by a job while it works.
	progress atomic.Uint64

	timer   *time.Timer
	started time.Time // of the job
	seen    uint64    // the last value of progress that hung has seen
	seenAt  time.Time
}

func (t *applyThread) start() {
	t.jobs, t.done, t.timer = make(chan func(), 1), make(chan struct{}, 1), time.NewTimer(0)
	go func() {
		for job := range t.jobs {
			job()
			t.done <- struct{}{}
		}
	}()
}

// stop ends the goroutine, which must be idle.
func (t *applyThread) stop() { close(t.jobs) }

// submit starts a job. The thread must be idle.
func (t *applyThread) submit(job func()) {
	t.busy, t.started = true, time.Now()
	t.seenAt = t.started
	t.jobs <- job
}

// wait returns when the thread is idle.
func (t *applyThread) wait() {
	if t.busy {
		<-t.done
		t.busy = false
	}
}

// waitUntil is wait with a deadline. It reports whether the thread is idle.
func (t *applyThread) waitUntil(deadline time.Time) bool {
	if !t.busy || len(t.done) > 0 {
		t.wait()
		return true
	}
	timeout := time.Until(deadline)
	if timeout <= 0 {
		return false
	}
	t.timer.Reset(timeout)
	defer t.timer.Stop()
	select {
	case <-t.done:
		t.busy = false
	case <-t.timer.C:
	}
	return !t.busy
}

// hung reports whether the job is stuck, rather than long. It must be called regularly.
func (t *applyThread) hung(now time.Time) bool {
	if progress := t.progress.Load(); progress != t.seen {
		t.seen, t.seenAt = progress, now
	}
	return t.busy && (now.Sub(t.seenAt) > hungAfter || now.Sub(t.started) > maxJobTime)
}
