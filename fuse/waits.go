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
	// inBacklog is kernel.Dev.InBacklog, or nil unless this daemon has recovered the mount.
	inBacklog func(unique uint64) bool
	// recoveryBegan precedes the losses that the recovery has recorded.
	recoveryBegan time.Time
}

type threadWait struct {
	thread       uint32
	began, ended time.Time
}

// noteRecovery is called before the first request after a crash.
func (w *callWaits) noteRecovery(began time.Time, inBacklog func(unique uint64) bool) {
	w.recoveryBegan, w.inBacklog = began, inBacklog
}

// noteRequest is called when a request has been read.
func (w *callWaits) noteRequest(r *request, unique uint64) {
	if w.inBacklog != nil && w.inBacklog(unique) {
		r.queuedSince = w.recoveryBegan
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
		// A path has several components, and the call began with the first of them.
		slot.Store(&threadWait{r.thread, w.callBegan(r), r.start.Add(took)})
	}
}
