package lease

import "time"

// scansPerUnit is how many elements of a read-only scan count as one unit of work.
const scansPerUnit = 16

// A job is work that may take several steps. Each call does a small part, and reports whether more
// is left. The table is consistent between the calls.
type job func() (more bool)

// backlog bounds the work of a step, and holds the jobs that did not fit. A unit of work is one
// record or recall that is added, changed or removed.
type backlog struct {
	budget int           // Config.StepWork
	work   int           // of the current step
	now    time.Duration // of the last Sweep; see Table.jobTime

	urgent  []job // requests or clients may be waiting for these
	cleanup []job // these only remove or weaken records
}

func (b *backlog) exhausted() bool { return b.budget > 0 && b.work >= b.budget }

// advance runs j until the step's budget is spent, and reports whether j has finished.
func (b *backlog) advance(j job) bool {
	for !b.exhausted() {
		before := b.work
		more := j()
		b.work = max(b.work, before+1) // A job that only skips records must stop too.
		if !more {
			return true
		}
	}
	return false
}

// start runs as much of j as fits in this step, and adds the rest to the queue.
func (b *backlog) start(queue *[]job, j job) {
	if !b.advance(j) {
		*queue = append(*queue, j)
	}
}

// resume runs queued jobs. They take turns, so that a large one does not hold up a small one.
func (b *backlog) resume(queue *[]job) {
	for len(*queue) > 0 && !b.exhausted() {
		j := (*queue)[0]
		(*queue)[0] = nil
		*queue = (*queue)[1:]
		b.start(queue, j)
	}
}

// BeginStep renews the budget of Config.StepWork. The caller calls it whenever it takes the lock.
func (t *Table) BeginStep() { t.backlog.work = 0 }

// StepWork returns the units of work since BeginStep.
func (t *Table) StepWork() int { return t.backlog.work }

// NeedsSweep reports whether earlier steps have left work for Sweep.
func (t *Table) NeedsSweep() bool { return len(t.backlog.urgent)+len(t.backlog.cleanup) > 0 }

// Sweep spends the rest of the step on the work that earlier steps have left. That may create
// recalls, so the caller must call Tick afterwards.
func (t *Table) Sweep(now time.Duration) {
	b := &t.backlog
	b.now = now
	b.resume(&b.urgent)
	b.resume(&b.cleanup)
	t.audit()
}

// jobTime returns the current time for an urgent job that was started at the given time.
func (t *Table) jobTime(started time.Duration) time.Duration { return max(started, t.backlog.now) }
