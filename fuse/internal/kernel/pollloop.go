package kernel

import (
	"errors"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// stopToken marks the event of pollLoop.stopFD. A batch's tokens are smaller.
	stopToken = 1 << 30
	// pollEvents bounds the events of one epoll_wait(2).
	pollEvents = 32
	// watchRetry is when a batch looks at a socket again that epoll could not watch.
	watchRetry = time.Millisecond
)

// pollLoop is the ReadLoop of Dev. It needs no io_uring: one goroutine waits for the batch's
// sockets in epoll. Other goroutines call the batch under a mutex, so a new Read wakes no thread.
type pollLoop struct {
	log      *slog.Logger
	returned func(*devRead) // receives each Read that the batch has returned; mu is not held
	epollFD  int
	stopFD   int           // an eventfd
	stopped  chan struct{} // closed when run has returned
	load     atomic.Int32  // len(held)

	mu      sync.Mutex
	batch   ReadBatch // nil once closed
	held    map[uint32]*devRead
	lastTag uint32
	done    []*devRead // returned by the batch since mu was locked
}

func startPollLoop(batcher ReadBatcher, log *slog.Logger, returned func(*devRead)) (_ *pollLoop, err error) {
	l := &pollLoop{log: log, returned: returned, stopped: make(chan struct{}), held: map[uint32]*devRead{}}
	if l.epollFD, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	if l.stopFD, err = unix.Eventfd(0, unix.EFD_CLOEXEC); err != nil {
		return nil, errors.Join(os.NewSyscallError("eventfd", err), unix.Close(l.epollFD))
	}
	if err := l.arm(l.stopFD, stopToken); err != nil {
		return nil, errors.Join(err, unix.Close(l.stopFD), unix.Close(l.epollFD))
	}
	l.batch = batcher.NewReadBatch(l)
	go l.run()
	return l, nil
}

// arm requests one event for when fd is readable.
func (l *pollLoop) arm(fd int, token uint32) error {
	event := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT, Fd: int32(token)}
	err := unix.EpollCtl(l.epollFD, unix.EPOLL_CTL_MOD, fd, &event)
	if err == unix.ENOENT { // A socket stays registered until it is closed.
		err = unix.EpollCtl(l.epollFD, unix.EPOLL_CTL_ADD, fd, &event)
	}
	return os.NewSyscallError("epoll_ctl", err)
}

func (l *pollLoop) run() {
	defer close(l.stopped)
	var events [pollEvents]unix.EpollEvent
	for {
		n, err := unix.EpollWait(l.epollFD, events[:], -1)
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			l.log.Error("cannot wait for the replies to batched reads", "err", err)
			return
		}
		for _, event := range events[:n] {
			if event.Fd == stopToken {
				return
			}
			l.handle(uint32(event.Fd))
		}
	}
}

// add gives the batch a batchable Read.
func (l *pollLoop) add(r *devRead) {
	l.mu.Lock()
	l.lastTag++
	l.held[l.lastTag] = r
	l.load.Add(1)
	l.batch.Add(r.read, l.lastTag)
	l.sendAndUnlock()
}

func (l *pollLoop) handle(token uint32) {
	l.mu.Lock()
	if l.batch == nil { // A timer or a late reply has raced with close.
		l.mu.Unlock()
		return
	}
	l.batch.Handle(token)
	l.sendAndUnlock()
}

// sendAndUnlock sends the next requests first, so that the servers work while the replies are
// written.
func (l *pollLoop) sendAndUnlock() {
	l.batch.Send()
	done := l.done
	l.done = nil
	l.mu.Unlock()
	for _, r := range done {
		l.returned(r)
	}
}

// close ends a loop that holds no Read.
func (l *pollLoop) close() error {
	if _, err := unix.Write(l.stopFD, []byte{1, 7: 0}); err != nil { // nonzero in either byte order
		return os.NewSyscallError("write eventfd", err)
	}
	<-l.stopped
	l.mu.Lock()
	defer l.mu.Unlock()
	l.batch.Close()
	l.batch = nil
	return errors.Join(unix.Close(l.stopFD), unix.Close(l.epollFD))
}

// Done implements ReadLoop.
func (l *pollLoop) Done(tag uint32) {
	l.done = append(l.done, l.held[tag])
	delete(l.held, tag)
	l.load.Add(-1)
}

// Watch implements ReadLoop.
func (l *pollLoop) Watch(socket int, token uint32) {
	if l.arm(socket, token) != nil { // The kernel is out of memory or watches.
		time.AfterFunc(watchRetry, func() { l.handle(token) })
	}
}

// Wake implements ReadLoop. The caller may hold mu.
func (l *pollLoop) Wake(token uint32) { go l.handle(token) }
