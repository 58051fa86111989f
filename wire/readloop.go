package wire

import (
	"context"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/iopath"
)

// A server moves each serial connection that reads shards to a read loop: a thread with an io_uring
// on which it receives requests, reads the devices and sends the replies. One system call serves
// all connections that are ready, and no goroutine is woken. The loop never blocks: it gives a
// connection back to its goroutine for any other kind of request.

// readLoopEntries bounds the operations that a loop submits at once.
const readLoopEntries = 256

// readLoopRetry is the pause after a loop has failed to start.
const readLoopRetry = 10 * time.Minute

// DirectReader is a Handler that can answer some OpGetShard requests by reading files.
type DirectReader interface {
	// BeginRead must not block. If it returns nil, the request goes to Serve.
	BeginRead(ctx context.Context, r *Request) *DirectRead
}

// DirectRead is the reads that the server makes for one request to a DirectReader.
type DirectRead struct {
	File iopath.File
	Off  int64
	P    []byte
	More []FileRead // submitted together with the first
	// End is called once, and must not block. ok reports whether all buffers were filled. If they
	// were not, or if the result is empty, the request goes to Serve.
	End func(ok bool) Response
}

// FileRead is a further read of a DirectRead.
type FileRead struct {
	File iopath.File
	Off  int64
	P    []byte
}

// readLoops starts a server's loops as connections need them.
type readLoops struct {
	log *slog.Logger

	mu      sync.Mutex
	loops   []*readLoop
	picks   int
	retryAt time.Time // after a failed start
}

// pick returns the loop for another connection, or nil if the kernel has no suitable io_uring.
func (s *readLoops) pick() *readLoop {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loops = slices.DeleteFunc(s.loops, (*readLoop).ended)
	// A loop that waits in the kernel keeps its Go processor for a while, so it gets only half.
	if len(s.loops) < max(1, runtime.GOMAXPROCS(0)/2) && time.Now().After(s.retryAt) {
		if l := s.start(); l != nil {
			s.loops = append(s.loops, l)
		} else {
			s.retryAt = time.Now().Add(readLoopRetry)
		}
	}
	if s.picks++; len(s.loops) == 0 {
		return nil
	}
	return s.loops[(s.picks-1)%len(s.loops)]
}

func (s *readLoops) start() *readLoop {
	l, ready := &readLoop{done: make(chan struct{}), conns: map[uint32]*loopConn{}}, make(chan struct{})
	go func() {
		defer close(l.done)
		err := iopath.RunLoop(iopath.LoopConfig{Entries: readLoopEntries, CPU: iopath.AnyCPU}, func(ring *iopath.Loop) (iopath.LoopHandler, error) {
			l.ring = ring
			close(ready)
			return l, nil
		})
		if err != nil {
			s.log.Info("an io_uring loop for sockets is unavailable", "err", err)
		}
	}()
	select {
	case <-ready:
		return l
	case <-l.done:
		return nil
	}
}

// close stops the loops, after all connections have ended.
func (s *readLoops) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.loops {
		if l.ring.Post(stopTag) == nil {
			<-l.done
		}
	}
}

// stopTag ends a loop. Connections have smaller tags.
const stopTag = 1 << 31

type readLoop struct {
	ring *iopath.Loop
	done chan struct{}

	mu      sync.Mutex
	conns   map[uint32]*loopConn
	lastTag uint32
}

func (l *readLoop) ended() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

// add starts to serve a connection. The caller calls remove when the loop has returned it.
func (l *readLoop) add(c *loopConn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for used := true; used; used = l.conns[l.lastTag] != nil {
		l.lastTag = (l.lastTag + 1) % stopTag
	}
	err := l.ring.Post(l.lastTag)
	if err == nil {
		l.conns[l.lastTag] = c
	}
	return err
}

func (l *readLoop) remove(tag uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, tag)
}

func (l *readLoop) conn(tag uint32) *loopConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conns[tag]
}

// Posted implements iopath.LoopHandler.
func (l *readLoop) Posted(tag uint32) {
	if tag == stopTag {
		l.ring.Stop()
		return
	}
	l.conn(tag).start(tag)
}

// Answered implements iopath.LoopHandler.
func (l *readLoop) Answered(tag uint32, res int32) { l.conn(tag).complete(int(res)) }
