package kernel

import (
	"sync"
	"sync/atomic"
)

// maxPollLoops bounds the pollLoops of a mount. Each holds about maxDepth Reads, as the loop of an
// io_uring queue does. Further Reads keep their workers.
const maxPollLoops = 16

// devRead is a small READ that Dev serves through ReadBatcher, so that go-fuse does not know it.
type devRead struct {
	read        Read
	unique      uint64
	reply       replyBuffer
	interrupt   chan struct{}
	interrupted bool // interrupt is closed; guarded by devReads.mu
}

// devReads batches the concurrent small READs of a Dev. The worker that has read one gives it to a
// pollLoop and reads the next request. The loop writes the reply, or starts a worker if the Read
// still has to block.
//
// Lock order:
//
//	Dev.mu
//	  devReads.mu
type devReads struct {
	d       *Dev
	batcher ReadBatcher  // nil if the file system is none
	small   atomic.Int32 // small READs in progress, batched or not

	mu     sync.Mutex
	begun  map[uint64]*devRead // by unique number, until the reply is written
	loops  []*pollLoop
	failed bool // a loop could not start
}

// begin begins a small READ. It returns nil if go-fuse must serve the request.
func (s *devReads) begin(request []byte) *devRead {
	in := decodeRead(request, request[inHeaderBytes:])
	reply := s.d.replies.get(int(in.Size))
	read := s.batcher.BeginRead(in, reply.bytes()[outHeaderBytes:][:in.Size])
	if read == nil {
		s.d.replies.put(reply)
		return nil
	}
	r := &devRead{read: read, unique: in.Unique, reply: reply, interrupt: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.begun[r.unique] = r
	return r
}

// pickLoop returns the first loop with room and its index, or nil. Filling one loop before the
// next keeps the batches large.
func (s *devReads) pickLoop() (*pollLoop, int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, l := range s.loops {
		if l.load.Load() < maxDepth {
			return l, i
		}
	}
	if s.failed || len(s.loops) == maxPollLoops {
		return nil, 0
	}
	l, err := startPollLoop(s.batcher, s.d.cfg.Logger, s.returned)
	if err != nil {
		s.failed = true
		s.d.cfg.Logger.Warn("cannot start a loop for batched reads", "err", err)
		return nil, 0
	}
	s.loops = append(s.loops, l)
	return l, len(s.loops) - 1
}

// returned finishes a Read that a batch has returned, without blocking.
func (s *devReads) returned(r *devRead) {
	if r.read.Ready() {
		s.finish(r)
		return
	}
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	s.d.startWorkerLocked(&devWorker{}, func() { s.finish(r) })
}

// finish finishes a Read and writes its reply.
func (s *devReads) finish(r *devRead) {
	reply := r.reply.bytes()
	n := putRead(reply, r.unique, r.read, r.interrupt)
	s.small.Add(-1) // After the write, the caller's next READ could count this one as concurrent.
	writeReply(s.d.cfg.Logger, s.d.fd, opRead, reply[:n])
	s.d.replies.put(r.reply)
	// This comes last, because a pause or an unmount may then hand over or close the descriptor.
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.begun, r.unique)
}

// count returns the number of Reads that have no reply yet.
func (s *devReads) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.begun)
}

// interrupt interrupts a Read, and reports whether it is known. One that is in a batch notices when
// the batch returns it.
func (s *devReads) interrupt(unique uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.begun[unique]
	if r != nil {
		r.interruptLocked()
	}
	return r != nil
}

func (s *devReads) interruptAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.begun {
		r.interruptLocked()
	}
}

func (r *devRead) interruptLocked() {
	if !r.interrupted {
		r.interrupted = true
		close(r.interrupt)
	}
}

// close ends the loops after all workers and Reads have ended.
func (s *devReads) close() {
	for _, l := range s.loops {
		if err := l.close(); err != nil {
			s.d.cfg.Logger.Warn("cannot stop a loop for batched reads", "err", err)
		}
	}
}
