package kernel

import (
	"encoding/binary"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// overflow holds the entries of a queue that the threadBudget has refused a thread, so that every
// queue can reach its full depth. They stay on the ring of the batchLoop, which batches their small
// READs. Goroutines serve their other requests.
//
// Only the loop's thread uses an overflow, except for wanted.
type overflow struct {
	q      *uringQueue
	wanted atomic.Int32 // the entries that uringQueue.size counts

	entries []*uringEntry // by tag, which starts at overflowTag
	live    int           // entries that the kernel has not canceled
	locks   int           // entries that hold a lock request
}

// fill registers entries until wanted of them hold no lock request. So lock waits never reduce the
// queue's depth, and an unlock finds an entry. kick is called for each new one.
func (o *overflow) fill(kick func()) {
	q, ring := o.q, o.q.batch.ring.Load()
	for len(o.entries)-o.locks < int(o.wanted.Load()) {
		e, err := newEntry(uint32(overflowTag+len(o.entries)), nil, q.u.payloadBytes)
		if err != nil {
			q.u.cfg.Logger.Warn("cannot add a FUSE queue entry", "queue", q.id, "err", err)
			return
		}
		o.entries = append(o.entries, e)
		o.live++
		q.register(ring, e)
		ring.Flush()
		kick()
	}
}

// serve handles a completion that the batchLoop cannot answer by itself.
func (o *overflow) serve(e *uringEntry) {
	q, u := o.q, o.q.u
	switch {
	case e.read != nil: // The loop has counted it as busy.
		o.startWorker(e, func() {
			u.finishRead(e)
			q.smallReads.Add(-1)
		})
	case e.result != 0:
		q.logCanceled(unix.Errno(-e.result))
		o.live--
	case e.answerInternally():
		q.reply(q.batch.ring.Load(), e, e.tag)
	case isLockRequest(e.op):
		node := binary.LittleEndian.Uint64(e.head[nodeAt:])
		o.locks++
		o.fill(func() { q.kickForLock(node) })
		o.startWorker(e, func() { u.serveEntry(e) })
	default:
		q.markBusy()
		o.startWorker(e, func() { u.serveEntry(e) })
	}
}

// startWorker runs work in a goroutine, and then makes the loop call finish.
func (o *overflow) startWorker(e *uringEntry, work func()) {
	u, ring := o.q.u, o.q.batch.ring.Load()
	u.workers.Go(func() {
		work()
		if err := ring.Post(e.tag); err != nil {
			u.cfg.Logger.Error("cannot reply to a FUSE request", "queue", o.q.id, "err", err)
		}
	})
}

// finish submits the reply that a goroutine has put into the entry.
func (o *overflow) finish(e *uringEntry) {
	if isLockRequest(e.op) {
		o.locks--
	} else {
		o.q.busy.Add(-1)
	}
	o.q.reply(o.q.batch.ring.Load(), e, e.tag)
}
