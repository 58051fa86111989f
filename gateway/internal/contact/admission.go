package contact

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/expiry"
)

const (
	// Under overload, a step waits for up to maxWait, and an average one then runs for targetTime.
	// The rest of the deadline is for the steps that have more operations.
	maxWait    = expiry.Timeout / 3
	targetTime = expiry.Timeout / 6
	// slowTime is the age at which an abandoned step is a sign of overload, and a round ends. A client
	// that hangs up sooner says nothing about the load.
	slowTime = 2 * targetTime

	// minLimit is the number of steps that may always run.
	minLimit = 8
	// maxGrowth bounds the factor by which one round raises the limit. A step that hits a cache or
	// uses saved-up credit is quick, and proves little about the cluster.
	maxGrowth = 2
	// maxWaiting bounds the waiting steps, at one for each S3 connection.
	maxWaiting = 8192

	// stepOps is the number of operations of a costly step. It only predicts the effect of a rate
	// limit, until the first round has measured it.
	stepOps = 10
	// overloadMemory is how long the limit outlasts the last sign of overload. It covers the pauses
	// that clients make before they retry.
	overloadMemory = 30 * time.Second
)

// ErrOverloaded means that a step was refused before it began.
var ErrOverloaded = cfs.Errorf("", cfs.Overloaded, "the gateway has more changes than the cluster can finish in time")

// admission has one rule: an overloaded gateway runs only as many steps at once as it can finish in
// targetTime. Without it, all steps would slow down together, and all would miss their deadlines.
//
// Slowness alone is no sign of overload: an election or a slow link causes it too. The signs
// are a slow step that is abandoned, more steps than the rate limit can serve in slowTime, and a
// refusal. Without a recent one there is no limit, so no step waits.
//
// The limit is measured in rounds. A round follows the steps that are running at its start. By
// Little's law, one that takes a time d shows room for targetTime/d steps, and an abandoned one for
// none. Their sum is the next limit.
type admission struct {
	opsLimit func() uint64
	log      *slog.Logger

	mu           sync.Mutex
	running      int
	limitedUntil time.Time
	limit        int       // meaningful before limitedUntil
	waiting      []*waiter // by the arrival of their requests
	round        round
}

// round is a measurement of the limit.
type round struct {
	number  uint64
	start   time.Time
	pending int     // its steps that are still running
	room    float64 // the sum for its other steps
}

// slot is a step's permission to run.
type slot struct {
	start time.Time
	round uint64 // The step belongs to the next round, if it is still running at its start.
}

type waiter struct {
	arrived  time.Time
	slot     slot // set before admitted is closed
	admitted chan struct{}
}

// acquire waits until a step may run. It returns ErrOverloaded after maxWait, or the error of ctx.
// The oldest request goes first, so that its earlier steps and its transfer are not wasted.
func (a *admission) acquire(ctx context.Context, arrived time.Time) (slot, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if rate := float64(a.opsLimit()); rate > 0 && float64(a.running*stepOps) >= rate*slowTime.Seconds() {
		a.noteOverloadLocked()
	}
	// release fills every free slot, so a step that finds one overtakes no waiter.
	if a.hasRoomLocked() {
		return a.startLocked(), nil
	}
	if len(a.waiting) == maxWaiting {
		return slot{}, ErrOverloaded
	}
	w := &waiter{arrived: arrived, admitted: make(chan struct{})}
	place := sort.Search(len(a.waiting), func(i int) bool { return a.waiting[i].arrived.After(arrived) })
	a.waiting = slices.Insert(a.waiting, place, w)
	a.mu.Unlock()
	timer := time.NewTimer(maxWait)
	defer timer.Stop()
	select {
	case <-w.admitted:
	case <-ctx.Done():
	case <-timer.C:
	}
	a.mu.Lock()
	// release may have admitted the step just as its wait ended. The slot must not leak.
	if !w.slot.start.IsZero() {
		return w.slot, nil
	}
	place = slices.Index(a.waiting, w)
	a.waiting = slices.Delete(a.waiting, place, place+1)
	a.noteOverloadLocked()
	return slot{}, cmp.Or[error](ctx.Err(), ErrOverloaded)
}

// release ends a step. abandoned reports whether it has failed because its context ended.
func (a *admission) release(s slot, abandoned bool) {
	took := time.Since(s.start)
	wasted := abandoned && took >= slowTime
	a.mu.Lock()
	defer a.mu.Unlock()
	if wasted {
		a.noteOverloadLocked()
		// The other steps of a burst are about to fail too, and must not be replaced by as many.
		a.limit = max(minLimit, a.limit/2)
	}
	a.running--
	r := &a.round
	if s.round < r.number {
		r.pending--
		if !wasted {
			r.room += roomShownBy(took)
		}
	}
	// A long copy or a stuck step must not keep the limit from changing.
	age := time.Since(r.start)
	over := r.pending == 0 || age >= slowTime
	if over {
		a.limit = max(minLimit, int(r.room+float64(r.pending)*roomShownBy(age)))
	}
	a.admitWaitersLocked()
	if over { // The next round measures the new limit, so it includes the steps just admitted.
		a.startRoundLocked()
	}
}

// roomShownBy returns the number of steps that can replace one that took the given time.
func roomShownBy(took time.Duration) float64 {
	return float64(targetTime) / float64(max(took, targetTime/maxGrowth))
}

func (a *admission) admitWaitersLocked() {
	for len(a.waiting) > 0 && a.hasRoomLocked() {
		w := a.waiting[0]
		a.waiting[0], a.waiting = nil, a.waiting[1:]
		w.slot = a.startLocked()
		close(w.admitted)
	}
}

func (a *admission) isLimitedLocked() bool { return time.Now().Before(a.limitedUntil) }

func (a *admission) hasRoomLocked() bool { return a.running < a.limit || !a.isLimitedLocked() }

func (a *admission) startLocked() slot {
	a.running++
	return slot{time.Now(), a.round.number}
}

func (a *admission) startRoundLocked() {
	a.round = round{number: a.round.number + 1, start: time.Now(), pending: a.running}
}

// noteOverloadLocked starts or prolongs the limit.
func (a *admission) noteOverloadLocked() {
	if !a.isLimitedLocked() {
		a.limit = max(minLimit, a.running)
		a.startRoundLocked()
		a.log.Warn("the gateway is overloaded; limiting its concurrent changes", "running", a.running)
	}
	a.limitedUntil = time.Now().Add(overloadMemory)
}
