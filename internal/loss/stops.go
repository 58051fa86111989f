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

// maxDormant bounds the stops of dormant jobs that have seen their losses. The others are bounded
// by the machine's processes, control groups and users, because heirs can lose nothing more.
const maxDormant = 1024

// ErrEarlierProcess is the cause of the losses of a client's predecessor.
var ErrEarlierProcess = errors.New("the mount's previous daemon has exited")

// Check returns an error if the caller's job is stopped, or its change has waited behind lost data.
func (l *Ledger) Check(c Caller) error {
	if l.Version() == 0 || c.Exempt() {
		return nil
	}
	if err := l.CheckJob(c); err != nil {
		return err
	}
	return l.checkWaiting(c)
}

// CheckJob returns an error if the caller's job is stopped, even if the caller is Exempt.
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
	var err error
	for _, e := range stops {
		// A job can have several stops, and has seen them all.
		if s := e.stop(); s.Includes(c) {
			l.noteRefusal(s)
			err = cfs.Errorf("commit", cfs.IO, "the job is stopped, because an earlier change was lost: %w", cmp.Or(e.Cause, ErrEarlierProcess))
		}
	}
	if err != nil || !l.HasUnseen() {
		return err
	}
	return l.CheckHeir(c)
}

// CheckHeir returns an error if the stop of a job that has ended applies to the caller.
func (l *Ledger) CheckHeir(c Caller) error {
	l.mu.Lock()
	stops, survey := l.stopsLocked(c.User()), l.survey
	l.mu.Unlock()
	for _, e := range stops {
		s := e.stop()
		if !s.Unseen || !s.covers(c) {
			continue
		}
		// The next step of a script may start before the front end's periodic survey.
		if s.State == Running && survey != nil {
			s.State = survey(s)
			l.SetJobState(s, s.State)
		}
		if s.IsPassedOn() {
			return cfs.Errorf("commit", cfs.IO, `an earlier job of this user has ended without seeing its loss: see "cfs losses": %w`, cmp.Or(e.Cause, ErrEarlierProcess))
		}
	}
	return nil
}

// SetSurvey sets the function that finds out whether a job is still running. It is called with no
// lock held.
func (l *Ledger) SetSurvey(survey func(Stop) JobState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.survey = survey
}

// noteRefusal records that a call of a job has failed, so that it knows of its loss, and is running
// even if it seemed dormant.
func (l *Ledger) noteRefusal(s Stop) {
	l.mu.Lock()
	defer l.unlock()
	r := l.table.get(Key{Scope: ScopeStop, Writer: s.Writer})
	// A survey may have seen the job's end since, and a stop that has passed on must stay.
	if r == nil || r.Ended {
		return
	}
	r.dormant, r.refusedAt = false, time.Now()
	if e := r.Entry; e.Unseen {
		e.Unseen, e.Volumes = false, nil
		l.table.put(e)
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

func (e *Entry) stop() Stop {
	s := Stop{Writer: e.Writer, Ticks: e.Ticks, RefusedAt: e.refusedAt, Unseen: e.Unseen, Volumes: e.Volumes}
	if e.Ended {
		s.State = Ended
	} else if e.dormant {
		s.State = Dormant
	}
	return s
}

// stopRowLocked returns the row of a result of Stops, or nil if the job has had a newer loss.
func (l *Ledger) stopRowLocked(s Stop) *row {
	if r := l.table.get(Key{Scope: ScopeStop, Writer: s.Writer}); r != nil && r.Ticks == s.Ticks {
		return r
	}
	return nil
}

// Stops returns the stops that a user has not cleared, or all for cfs.AnyUser.
func (l *Ledger) Stops(u cfs.User) (stops []Stop) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.stopsLocked(u) {
		stops = append(stops, e.stop())
	}
	return stops
}

// StoppedJobs returns the number of stops that are in force.
func (l *Ledger) StoppedJobs() (n int) {
	if l.stopCount.Load() == 0 {
		return 0
	}
	for _, s := range l.Stops(cfs.AnyUser) {
		if s.IsInForce() {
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
	// After a newer loss, the job may have processes that the caller has not looked for.
	r := l.stopRowLocked(s)
	if r == nil || r.Ended {
		return
	}
	r.dormant = state == Dormant
	switch {
	case state == Ended && r.Unseen:
		e := r.Entry
		e.Ended = true
		l.table.put(e)
	case state == Ended:
		l.table.remove(r)
	case state == Dormant:
		spare := slices.DeleteFunc(l.table.of(ScopeStop, 0), func(r *row) bool { return !r.dormant || r.Unseen })
		if len(spare) > maxDormant {
			l.table.remove(spare[0])
		}
	}
}

// stopLocked stops the job of a writer. e has the time, the cause and the volumes.
func (l *Ledger) stopLocked(w Writer, e Entry) {
	if w.User == rootUser {
		// The shell's job includes its steps. Root's other processes in that group are not the user's.
		w = w.Job()
	}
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
	old := l.table.get(e.Key)
	// A job that has seen one loss fails anyway, whatever else it loses as it exits.
	hasSeen := old != nil && !old.Unseen && !old.dormant
	e.Unseen = w.mayPassOn() && !hasSeen
	if old != nil {
		e.Volumes, e.refusedAt = slices.Concat(old.Volumes, e.Volumes), old.refusedAt
	}
	e.Volumes = slices.Compact(slices.Sorted(slices.Values(e.Volumes)))
	if !e.Unseen {
		e.Volumes = nil
	}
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
	l.closed.clear(owns)
	settled, files := l.clearInodesLocked(owns)
	l.unlock()
	l.settle(settled...)
	return files
}
