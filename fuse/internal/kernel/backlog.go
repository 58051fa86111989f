package kernel

import (
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// backlog finds the requests that have waited in the kernel while no daemon was running. They are
// those that are read before the queue is first empty. The zero value has none.
type backlog struct {
	open atomic.Bool // the queue has not been empty yet
	// mu admits one reader while open is set. Otherwise one worker could find the queue empty before
	// another has recorded the last request.
	mu sync.Mutex
	// end is above the ID of each request in the backlog. The kernel numbers requests in order.
	end atomic.Uint64
}

// read is readRequest, and records the requests of the backlog.
func (b *backlog) read(fd int, buf []byte) (int, error) {
	if b.open.Load() {
		if n, ok, err := b.readQueued(fd, buf); ok {
			return n, err
		}
	}
	return readRequest(fd, buf)
}

// readQueued reads the backlog's next request. ok is false if it has none left.
func (b *backlog) readQueued(fd int, buf []byte) (n int, ok bool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	// The queue may have been empty from the start, or the last caller may have been killed.
	if !b.open.Load() || !isQueued(fd) {
		b.open.Store(false)
		return 0, false, nil
	}
	if n, err = readRequest(fd, buf); err == nil {
		b.end.Store(max(b.end.Load(), uniqueOf(buf)&^uniqueResent+1))
	}
	// This precedes the reply, so that the caller's next system call cannot extend the backlog.
	b.open.Store(isQueued(fd))
	return n, true, err
}

// isQueued reports whether the kernel has a request that no worker has read.
func isQueued(fd int) bool {
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	_, _ = unix.Poll(fds, 0) // After an error, no event is set.
	return fds[0].Revents == unix.POLLIN
}

// InBacklog reports whether a request that has been read had waited for Recover.
func (d *Dev) InBacklog(unique uint64) bool { return unique&^uniqueResent < d.backlog.end.Load() }
