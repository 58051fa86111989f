package loss

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Policy says whom a loss stops. It depends on the client's front end.
type Policy uint8

const (
	// StopNobody is for a gateway, whose protocol reports losses, and for a library whose calls wait
	// for their commits.
	StopNobody Policy = iota
	// StopClient is for a library with write-behind. Its program is the only job.
	StopClient
	// StopJobs is for a mount, which names its callers. Its own background work never stops.
	StopJobs
)

// maxDormant bounds the stops of dormant jobs. The others are bounded by the machine's processes,
// control groups and users.
const maxDormant = 1024

// ErrEarlierProcess is the cause of the losses of a client's predecessor.
var ErrEarlierProcess = errors.New("the mount's previous daemon has exited")

// Check returns an error if the caller's job is stopped.
func (l *Ledger) Check(c Caller) error {
	if l.stopCount.Load() == 0 || c.Exempt() {
		return nil
	}
	return l.CheckJob(c)
}

// CheckJob is Check that ignores Caller.Exempt.
func (l *Ledger) CheckJob(c Caller) error {
	if l.stopCount.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	policy, stops := l.policy, l.stopsLocked(c.User())
	l.mu.Unlock()
	_, isUnnamed := c.(unnamedCaller)
	isBackground := isUnnamed && policy == StopJobs
	if policy == StopNobody || isBackground {
		return nil
	}
	// Includes may read /proc, so it works on a copy, without the mutex.
	for _, r := range stops {
		if !r.stop().Includes(c) {
			continue
		}
		l.noteRefusal(r.Key)
		return cfs.Errorf("commit", cfs.IO, "the job is stopped, because an earlier change was lost: %w", cmp.Or(r.Cause, ErrEarlierProcess))
	}
	return nil
}

// noteRefusal records that a job has made a call, so that it is running even if it seemed dormant.
func (l *Ledger) noteRefusal(k Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.table.get(k); r != nil {
		r.state, r.refusedAt = Running, time.Now()
	}
}

// stopsLocked returns copies of the stops, apart from one that the user has cleared.
func (l *Ledger) stopsLocked(u cfs.User) (stops []Entry) {
	isFreed := u != cfs.AnyUser && l.table.get(Key{Scope: ScopeFreed, Writer: Writer{User: u}}) != nil
	for _, r := range l.table.of(ScopeStop, 0) {
		if !isFreed || r.JobKind() != RunningProcesses {
			stops = append(stops, r.Entry)
		}
	}
	return stops
}

func (e *Entry) stop() Stop { return Stop{e.Writer, e.Ticks, e.state, e.refusedAt} }

// Stops returns the stops that are in force for a user, or all for cfs.AnyUser, oldest first.
func (l *Ledger) Stops(u cfs.User) (stops []Stop) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.stopsLocked(u) {
		stops = append(stops, e.stop())
	}
	return stops
}

// StoppedJobs returns the number of stopped jobs that are running.
func (l *Ledger) StoppedJobs() (n int) {
	if l.stopCount.Load() == 0 {
		return 0
	}
	for _, s := range l.Stops(cfs.AnyUser) {
		if s.State == Running {
			n++
		}
	}
	return n
}

// StopsChanged returns a channel that has a value after a job has been stopped.
func (l *Ledger) StopsChanged() <-chan struct{} { return l.stopsChanged }

// SetJobState records what has become of the job of a result of Stops.
func (l *Ledger) SetJobState(s Stop, state JobState) {
	l.mu.Lock()
	defer l.unlock()
	r := l.table.get(Key{Scope: ScopeStop, Writer: s.Writer})
	// After a newer loss, the job may have processes that the caller has not looked for.
	if r == nil || r.Ticks != s.Ticks {
		return
	}
	r.state = state
	switch state {
	case Ended:
		l.table.remove(r)
	case Dormant:
		dormant := slices.DeleteFunc(l.table.of(ScopeStop, 0), func(r *row) bool { return r.state != Dormant })
		if len(dormant) > maxDormant {
			l.table.remove(dormant[0])
		}
	}
}

// stopLocked stops the job of a writer. e has the time and the cause.
func (l *Ledger) stopLocked(w Writer, e Entry) {
	stops := l.table.of(ScopeStop, 0)
	if w.Instance&BatchJob != 0 {
		// Its steps have different groups, but share one stop.
		if at := slices.IndexFunc(stops, func(r *row) bool { return r.Instance == w.Instance && r.User == w.User }); at >= 0 {
			w = stops[at].Writer
		}
	}
	if w.JobKind() == RunningProcesses {
		// The users who have cleared the last one must clear this one too.
		l.table.removeAll(l.table.of(ScopeFreed, 0))
	}
	e.Key = Key{Scope: ScopeStop, Writer: w}
	l.table.put(e)
	l.signalStopsLocked()
}

func (l *Ledger) signalStopsLocked() {
	select {
	case l.stopsChanged <- struct{}{}:
	default:
	}
}

// Clear ends the stops and the losses of the writers that match, and returns the number of files
// that it has freed. Incomplete files stay refused. owns is called with the ledger locked.
//
// If the stop of an unknown writer does not match, it ends for the given user only.
func (l *Ledger) Clear(u cfs.User, owns func(Writer) bool) (files int) {
	l.mu.Lock()
	for _, r := range l.table.of(ScopeStop, 0) {
		freed := Key{Scope: ScopeFreed, Writer: Writer{User: u}}
		switch {
		case owns(r.Writer):
			l.table.remove(r)
		case r.JobKind() == RunningProcesses && u != cfs.AnyUser && l.table.get(freed) == nil:
			l.table.put(Entry{Key: freed})
		}
	}
	settled, files := l.clearInodesLocked(owns)
	l.unlock()
	l.settle(settled...)
	return files
}
