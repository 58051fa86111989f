package kernel

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/iopath"
)

// Tags of a batchLoop. A smaller tag is the index of the thread that has lent its entry.
const (
	stopTag  = 1 << 30
	tokenTag = 1 << 31 // added to a token of the ReadBatch
)

// batchLoop serves the concurrent small READs of a queue from one thread, which never blocks.
//
// The kernel delivers an entry's next request to the ring that sent its last reply. So an entry
// stays with the loop for as long as it gets such READs, and no other thread wakes. The loop
// returns an entry with any other request to its thread, which is idle meanwhile.
type batchLoop struct {
	q       *uringQueue
	started atomic.Bool
	ring    atomic.Pointer[iopath.Loop] // nil until the loop takes entries
	done    chan struct{}               // closed when a started loop has ended
	batch   ReadBatch
	// lent holds each thread's entry. A thread sets its element before it posts its index.
	lent [maxDepth]*uringEntry
}

// lend gives the loop a thread's only entry, which has a batchable Read. It returns false if the
// loop is not running. The first call starts it.
func (l *batchLoop) lend(e *uringEntry) bool {
	if ring := l.ring.Load(); ring != nil {
		l.lent[e.thread.index] = e
		return ring.Post(uint32(e.thread.index)) == nil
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
		l.batch = u.batcher.NewReadBatch(l)
		l.ring.Store(ring)
		return l, nil
	})
	if err != nil {
		u.cfg.Logger.Warn("cannot batch the small reads of a FUSE queue", "queue", l.q.id, "err", err)
	}
	if l.ring.Swap(nil) != nil {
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
		l.ring.Load().Stop()
	default:
		l.batch.Add(l.lent[tag].read, tag)
	}
}

// Answered implements iopath.LoopHandler. A socket is readable, or an entry has its next request.
func (l *batchLoop) Answered(tag uint32, res int32) {
	if tag >= tokenTag {
		l.batch.Handle(tag - tokenTag)
		return
	}
	e := l.lent[tag]
	if e.result = res; res != 0 || !e.parse() || !l.q.beginRead(e) {
		e.thread.giveBack()
		return
	}
	l.q.markBusy()
	if l.q.smallReads.Add(1); e.read.Batchable() {
		l.batch.Add(e.read, tag)
	} else {
		l.Done(tag)
	}
}

// Drained implements iopath.BatchHandler.
func (l *batchLoop) Drained() { l.batch.Send() }

// Done implements ReadLoop.
func (l *batchLoop) Done(tag uint32) {
	e := l.lent[tag]
	if !e.read.Ready() {
		e.thread.giveBack()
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
