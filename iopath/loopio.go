package iopath

import "golang.org/x/sys/unix"

const (
	opPoll   = 6
	opSend   = 26
	opRecv   = 27
	opSendZC = 47

	cqeMore = 1 << 1
)

// Recv queues a receive from a socket. Like Send and Read, it may be called only on the loop's
// thread, and the caller must keep p reachable until the handler has the result.
func (l *Loop) Recv(tag uint32, socket int, p []byte) { l.transfer(opRecv, tag, int32(socket), p) }

// AwaitReadable queues a wait that completes once, when fd can be read or has failed.
func (l *Loop) AwaitReadable(tag uint32, fd int) {
	s := l.next()
	s.Op, s.Fd, s.UserData, s.OpFlags = opPoll, int32(fd), uint64(tag), unix.POLLIN
}

// Send queues a send to a socket, which may be short.
func (l *Loop) Send(tag uint32, socket int, p []byte) {
	l.transfer(opSend, tag, int32(socket), p).OpFlags = unix.MSG_NOSIGNAL
}

// SendZeroCopy is like Send, but fails with EAGAIN instead of waiting, and needs Linux 6.0. If More
// is true for its result, the kernel reads p until a second completion arrives.
func (l *Loop) SendZeroCopy(tag uint32, socket int, p []byte) {
	l.transfer(opSendZC, tag, int32(socket), p).OpFlags = unix.MSG_NOSIGNAL | unix.MSG_DONTWAIT
}

// More reports whether the operation that the handler is being told of will complete again.
func (l *Loop) More() bool { return l.flags&cqeMore != 0 }

// Read queues a read from a file of any engine.
func (l *Loop) Read(tag uint32, f File, p []byte, off int64) {
	l.transfer(opRead, tag, f.fd, p).Off = uint64(off)
}

func (l *Loop) transfer(op uint8, tag uint32, fd int32, p []byte) *sqe {
	s := l.next()
	s.Op, s.Fd, s.UserData = op, fd, uint64(tag)
	s.Addr, s.Len = address(p), uint32(len(p))
	return s
}
