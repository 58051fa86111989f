package fuse

import (
	"sync/atomic"
	"time"
)

// callGap is the longest pause between two requests that still counts as one system call. The
// thread may have to wait for a CPU or for a directory's lock in between.
const callGap = time.Second

// changesNames has the requests whose commit follows the data of closed files.
var changesNames = [opEnd]bool{
	opCreate: true, opMknod: true, opMkdir: true, opSymlink: true, opLink: true,
	opRename: true, opUnlink: true, opRmdir: true,
}

// resolvesPaths has the requests that the kernel may send first, in the same system call.
var resolvesPaths = [opEnd]bool{opLookup: true, opGetAttr: true, opStatx: true, opGetXattr: true, opReadlink: true}

// callWaits remembers the threads that have just waited for the cluster while resolving a path. In
// an outage, a change waits in those requests, and its own request comes only after the replay.
type callWaits struct {
	threads [maxCachedThreads]atomic.Pointer[threadWait] // by the remainder of their IDs
	// recovery is nil unless requests may have waited in the kernel for this daemon.
	recovery atomic.Pointer[recoveryWait]
}

type threadWait struct {
	thread       uint32
	began, ended time.Time
}

// recoveryWait is the backlog of requests after a crash.
type recoveryWait struct {
	began time.Time // before the losses were recorded
	// isQueued reports whether the kernel has more requests. It is nil once it has had none.
	isQueued func() bool
	drained  time.Time
}

// noteRecovery is called before the first request after a crash.
func (w *callWaits) noteRecovery(began time.Time, isQueued func() bool) {
	if isQueued() {
		w.recovery.Store(&recoveryWait{began: began, isQueued: isQueued})
	}
}

// noteRequest is called when a request has been read.
func (w *callWaits) noteRequest(r *request) {
	rec := w.recovery.Load()
	switch {
	case rec == nil:
	case rec.isQueued != nil:
		if !rec.isQueued() {
			w.recovery.CompareAndSwap(rec, &recoveryWait{began: rec.began, drained: time.Now()})
		}
		r.queuedSince = rec.began
	case r.start.Sub(rec.drained) < watchAfter:
		// Another worker may have read this request just before the one that emptied the queue.
		r.queuedSince = rec.began
	default:
		w.recovery.Store(nil)
	}
}

// callBegan returns when the system call of a request began, as far as its requests show.
func (w *callWaits) callBegan(r *request) time.Time {
	if last := w.before(r); last != nil {
		return last.began
	}
	if !r.queuedSince.IsZero() {
		return r.queuedSince
	}
	return r.start
}

// before returns the wait that has preceded a request in the same thread, or nil.
func (w *callWaits) before(r *request) *threadWait {
	last := w.threads[r.thread%maxCachedThreads].Load()
	if last == nil || last.thread != r.thread || r.start.Sub(last.ended) > callGap {
		return nil
	}
	return last
}

// noteReply is called when a request ends. waited is set if it has asked the cluster.
func (w *callWaits) noteReply(r *request, waited bool, took time.Duration) {
	slot, last := &w.threads[r.thread%maxCachedThreads], w.before(r)
	switch {
	case !resolvesPaths[r.op]:
		if last != nil { // The system call has ended.
			slot.CompareAndSwap(last, nil)
		}
	case last != nil && took < watchAfter:
		// A thread that keeps looking names up would otherwise seem to be in one call for ever.
	case waited || !r.queuedSince.IsZero():
		slot.Store(&threadWait{r.thread, w.callBegan(r), r.start.Add(took)})
	}
}
