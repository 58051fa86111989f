package iopath

import (
	"cmp"
	"io"
	"math"

	"golang.org/x/sys/unix"
)

// syncTag marks the operation that await waits for.
const syncTag = math.MaxUint32

// Do runs a command that the driver completes at once. Only the loop's thread may call it.
func (l *Loop) Do(c FileCommand) error {
	c.Tag = syncTag
	l.Submit(&c)
	_, err := l.await()
	return err
}

// await waits for the operation with syncTag. It keeps other completions for the handler.
func (l *Loop) await() (int, error) {
	for {
		switch e, ok := l.q.pop(); {
		case !ok:
			err := l.q.enter(l.q.publish(), 1, enterGetEvents)
			if err != nil && err != unix.EINTR && err != unix.EAGAIN && err != unix.EBUSY {
				return 0, err
			}
		case e.UserData != syncTag:
			l.backlog = append(l.backlog, e)
		case e.Res < 0:
			return 0, unix.Errno(-e.Res)
		default:
			return int(e.Res), nil
		}
	}
}

// pop takes the oldest completion.
func (l *Loop) pop() (cqe, bool) {
	if len(l.backlog) == 0 {
		return l.q.pop()
	}
	e := l.backlog[0]
	l.backlog = l.backlog[1:]
	return e, true
}

// Address returns the address of p, for a command that names memory outside the Go heap.
func Address(p []byte) uint64 { return address(p) }

// Slots is a loop's table of buffers that a driver lends to it, such as the pages of a FUSE
// request. Only the loop's thread may use it.
type Slots struct {
	loop *Loop
	pipe [2]int
}

// NewSlots registers n empty slots with a loop that has no registered buffers.
func NewSlots(l *Loop, n int) (*Slots, error) {
	s := &Slots{loop: l}
	if err := l.q.registerMemory(make([][]byte, n)); err != nil {
		return nil, err
	}
	if err := unix.Pipe2(s.pipe[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return nil, err
	}
	_, _ = unix.FcntlInt(uintptr(s.pipe[0]), unix.F_SETPIPE_SZ, 1<<20) // A small pipe is only slower.
	return s, nil
}

// Fill copies p to the start of the buffer in a slot. Only a read from a file can fill such a
// buffer, so Fill puts references to the pages of p into a pipe, and reads that.
func (s *Slots) Fill(slot uint16, p []byte) error {
	for done := 0; done < len(p); {
		vec := []unix.Iovec{{Base: &p[done]}}
		vec[0].SetLen(len(p) - done)
		n, err := unix.Vmsplice(s.pipe[1], vec, unix.SPLICE_F_NONBLOCK)
		if err != nil {
			return err
		}
		e := s.loop.next()
		e.Op, e.Fd, e.UserData = opReadFixed, int32(s.pipe[0]), syncTag
		e.BufIndex, e.Addr, e.Len = slot, uint64(done), uint32(n)
		if got, err := s.loop.await(); got != n {
			_, _ = unix.Read(s.pipe[0], make([]byte, n)) // The next Fill needs an empty pipe.
			return cmp.Or(err, io.ErrShortWrite)
		}
		done += n
	}
	return nil
}

// Close releases the pipe.
func (s *Slots) Close() {
	unix.Close(s.pipe[0])
	unix.Close(s.pipe[1])
}
