package wire

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// threadSocket is a connection whose user waits in the kernel instead of in Go's netpoller, so
// that arriving data wakes that thread and no other. It is not safe for concurrent use.
type threadSocket struct {
	fd            int // nonblocking
	local, remote net.Addr
	deadline      time.Time // of reads and writes
}

// detach takes the socket of nc out of the netpoller, and closes nc.
func detach(nc net.Conn) (*threadSocket, error) {
	defer nc.Close()
	raw, err := nc.(syscall.Conn).SyscallConn()
	if err != nil {
		return nil, err
	}
	s := &threadSocket{local: nc.LocalAddr(), remote: nc.RemoteAddr()}
	var dupErr error
	if err := raw.Control(func(fd uintptr) { s.fd, dupErr = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return nil, err
	}
	return s, os.NewSyscallError("dup", dupErr)
}

// await reports whether one of the events, or an error, occurred before the deadline.
func (s *threadSocket) await(events int16, deadline time.Time) bool {
	fds := [1]unix.PollFd{{Fd: int32(s.fd), Events: events}}
	for {
		timeout := unix.NsecToTimespec(max(0, time.Until(deadline).Nanoseconds()))
		if n, err := unix.Ppoll(fds[:], &timeout, nil); err != unix.EINTR {
			return n != 0
		}
	}
}

// Read implements net.Conn.
func (s *threadSocket) Read(p []byte) (int, error) {
	for {
		switch n, err := unix.Read(s.fd, p); {
		case n > 0:
			return n, nil
		case err == nil:
			return 0, io.EOF
		case err != unix.EAGAIN && err != unix.EINTR:
			return 0, os.NewSyscallError("read", err)
		case !s.await(unix.POLLIN, s.deadline):
			return 0, os.ErrDeadlineExceeded
		}
	}
}

// Write implements net.Conn.
func (s *threadSocket) Write(p []byte) (done int, _ error) {
	for done < len(p) {
		switch n, err := unix.SendmsgN(s.fd, p[done:], nil, nil, unix.MSG_NOSIGNAL); {
		case err == nil:
			done += n
		case err != unix.EAGAIN && err != unix.EINTR:
			return done, os.NewSyscallError("write", err)
		case !s.await(unix.POLLOUT, s.deadline):
			return done, os.ErrDeadlineExceeded
		}
	}
	return done, nil
}

// Close implements net.Conn. Calls after the first do nothing.
func (s *threadSocket) Close() (err error) {
	if s.fd >= 0 {
		err, s.fd = unix.Close(s.fd), -1
	}
	return err
}

// LocalAddr implements net.Conn.
func (s *threadSocket) LocalAddr() net.Addr { return s.local }

// RemoteAddr implements net.Conn.
func (s *threadSocket) RemoteAddr() net.Addr { return s.remote }

// SetDeadline implements net.Conn. Unlike there, a zero time has already passed.
func (s *threadSocket) SetDeadline(t time.Time) error {
	s.deadline = t
	return nil
}

// SetReadDeadline calls SetDeadline.
func (s *threadSocket) SetReadDeadline(t time.Time) error { return s.SetDeadline(t) }

// SetWriteDeadline calls SetDeadline.
func (s *threadSocket) SetWriteDeadline(t time.Time) error { return s.SetDeadline(t) }
