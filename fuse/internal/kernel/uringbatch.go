package kernel

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/iopath"
)

// Tags of a batchLoop. A smaller tag is the index of the thread that has lent its entry.
const (
	overflowTag = maxDepth // added to the index of an overflow entry
	stopTag     = 1 << 30
	growTag     = stopTag + 1 // overflow.wanted has grown
	tokenTag    = 1 << 31     // added to a token of the ReadBatch
)

// batchLoop serves the concurrent small READs of a queue from one thread, which never blocks.
//
// The kernel delivers an entry's next request to the ring that sent its last reply. So an entry
// stays with the loop for as long as it gets such READs, and no other thread wakes. The loop
// returns an entry with any other request to its thread, which is idle meanwhile. The loop also
// runs the queue's overflow.
type batchLoop struct {
	q       *uringQueue
	started atomic.Bool
	ring    atomic.Pointer[iopath.Loop] // nil until the loop takes entries
	done    chan struct{}               // closed when a started loop has ended
	batch   ReadBatch                   // nil until the first batchable Read
	// lent holds each thread's entry. A thread sets its element before it posts its index.
	lent [maxDepth]*uringEntry
}

// lend gives the loop a thread's only entry, which has a batchable Read. It returns false if the
// loop is not running. The first call starts it.
func (l *batchLoop) lend(e *uringEntry) bool {
	l.lent[e.thread.index] = e
	return l.post(uint32(e.thread.index))
}

// post posts a tag, and reports whether the loop was running. The first call starts it.
func (l *batchLoop) post(tag uint32) bool {
	if ring := l.ring.Load(); ring != nil {
		return ring.Post(tag) == nil
	}
	if !l.started.Swap(true) {
		go l.run()
	}
	return false
}

func (l *batchLoop) run() {
	u := l.q.u
	defer close(l.done)
	cfg := iopath.LoopConfig{Entries: 2 * maxDepth, CPU: l.q.id, Logger: u.cfg.Logger}
	err := iopath.RunLoop(cfg, func(ring *iopath.Loop) (iopath.LoopHandler, error) {
		if err := ring.SetFile(u.fd); err != nil {
			return nil, err
		}
		l.ring.Store(ring)
		l.Posted(growTag) // A post before the store was dropped.
		return l, nil
	})
	if err != nil {
		u.cfg.Logger.Warn("cannot run the event loop of a FUSE queue", "queue", l.q.id, "err", err)
	}
	l.ring.Store(nil)
	if l.batch != nil {
		l.batch.Close()
	}
}

// stop ends the loop after all threads of the queue have ended.
func (l *batchLoop) stop() {
	for l.started.Load() {
		if ring := l.ring.Load(); ring != nil {
			_ = ring.Post(stopTag) // The next round repeats it.
		}
		select {
		case <-l.done:
			return
		case <-time.After(time.Millisecond):
		}
	}
}

// Posted implements iopath.LoopHandler.
func (l *batchLoop) Posted(tag uint32) {
	switch {
	case tag >= tokenTag:
		l.batch.Handle(tag - tokenTag)
	case tag == stopTag:
		// A live overflow entry may hold a Read that the batch has yet to return.
		if l.q.overflow.live == 0 {
			l.ring.Load().Stop()
		}
	case tag == growTag:
		l.q.overflow.fill(l.q.u.kickWithOpenFile)
	case tag >= overflowTag:
		l.q.overflow.finish(l.entry(tag))
	default:
		l.add(tag)
	}
}

func (l *batchLoop) entry(tag uint32) *uringEntry {
	if tag >= overflowTag {
		return l.q.overflow.entries[tag-overflowTag]
	}
	return l.lent[tag]
}

// add gives an entry's batchable Read to the batch.
func (l *batchLoop) add(tag uint32) {
	if l.batch == nil {
		l.batch = l.q.u.batcher.NewReadBatch(l)
	}
	l.batch.Add(l.entry(tag).read, tag)
}

// giveBack passes on an entry that the loop cannot serve without blocking.
func (l *batchLoop) giveBack(e *uringEntry) {
	if e.thread == nil {
		l.q.overflow.serve(e)
	} else {
		e.thread.giveBack()
	}
}

// Answered implements iopath.LoopHandler. A socket is readable, or an entry has its next request.
func (l *batchLoop) Answered(tag uint32, res int32) {
	if tag >= tokenTag {
		l.batch.Handle(tag - tokenTag)
		return
	}
	e := l.entry(tag)
	if e.result = res; res != 0 || !e.parse() || !l.q.beginRead(e) {
		l.giveBack(e)
		return
	}
	l.q.markBusy()
	if l.q.smallReads.Add(1); e.read.Batchable() {
		l.add(tag)
	} else {
		l.Done(tag)
	}
}

// Drained implements iopath.BatchHandler.
func (l *batchLoop) Drained() {
	if l.batch != nil {
		l.batch.Send()
	}
}

// Done implements ReadLoop.
func (l *batchLoop) Done(tag uint32) {
	e := l.entry(tag)
	if !e.read.Ready() {
		l.giveBack(e)
		return
	}
	e.finishRead(nil)
	l.q.smallReads.Add(-1)
	l.q.busy.Add(-1)
	l.q.reply(l.ring.Load(), e, tag)
}

// Watch implements ReadLoop.
func (l *batchLoop) Watch(socket int, token uint32) {
	l.ring.Load().AwaitReadable(tokenTag+token, socket)
}

// Wake implements ReadLoop.
func (l *batchLoop) Wake(token uint32) {
	if ring := l.ring.Load(); ring != nil {
		if err := ring.Post(tokenTag + token); err != nil {
			l.q.u.cfg.Logger.Error("cannot wake the read loop of a FUSE queue", "queue", l.q.id, "err", err)
		}
	}
}
