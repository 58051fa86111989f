package wire

import (
	"cmp"
	"net"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// minZeroCopy is the smallest payload for which pinning its pages costs less than a copy.
const minZeroCopy = 128 << 10

// zeroCopySender sends large payloads of replies with SEND_ZC. The kernel reads them until the peer
// has acknowledged them, so their buffers are released through after.
type zeroCopySender struct {
	net.Conn
	raw   syscall.RawConn
	loops *readLoops

	// The connection's writer owns these.
	loop     *readLoop
	disabled bool

	mu      sync.Mutex
	pending []*zeroCopySend // oldest first
}

// newZeroCopySender returns nil unless the connection is plain TCP to another host. The kernel
// copies local traffic in any case.
func newZeroCopySender(c *serverConn) *zeroCopySender {
	tcp, ok := c.nc.(*net.TCPConn)
	if !ok || c.peer.serial {
		return nil
	}
	local, remote := tcp.LocalAddr().(*net.TCPAddr).IP, tcp.RemoteAddr().(*net.TCPAddr).IP
	raw, err := tcp.SyscallConn()
	if err != nil || (remote.IsLoopback() || remote.Equal(local)) && !c.s.zeroCopyLocally {
		return nil
	}
	return &zeroCopySender{Conn: tcp, raw: raw, loops: &c.s.loops}
}

// takes reports whether a part of a payload should be written through z, which may be nil.
func (z *zeroCopySender) takes(part []byte) bool {
	if z == nil || z.disabled || len(part) < minZeroCopy {
		return false
	}
	if z.loop == nil {
		z.loop = z.loops.pick()
		z.disabled = z.loop == nil
	}
	return z.loop != nil
}

// Write implements net.Conn, except that p stays in use.
func (z *zeroCopySender) Write(p []byte) (done int, _ error) {
	var failed error
	err := z.raw.Write(func(fd uintptr) bool {
		for done < len(p) && !z.disabled && failed == nil {
			var res int
			if res, failed = z.send(int(fd), p[done:]); res == -int(unix.EAGAIN) {
				return false
			}
			// An old kernel or the limit on locked memory may refuse. A plain write finds other
			// errors.
			done, z.disabled = done+max(res, 0), res <= 0
		}
		return true
	})
	if err = cmp.Or(failed, err); err != nil || done == len(p) {
		return done, err
	}
	n, err := z.Conn.Write(p[done:])
	return done + n, err
}

// send returns the kernel's result of one operation.
func (z *zeroCopySender) send(fd int, p []byte) (int, error) {
	s := &zeroCopySend{z: z, fd: fd, p: p, result: make(chan int, 2)}
	if err := z.loop.add(s); err != nil {
		return 0, err
	}
	select {
	case res := <-s.result:
		return res, nil
	case <-z.loop.done:
		return 0, net.ErrClosed
	}
}

// after calls release once the kernel has finished with all payloads so far.
func (z *zeroCopySender) after(release func()) {
	z.mu.Lock()
	defer z.mu.Unlock()
	if len(z.pending) == 0 {
		release()
		return
	}
	last := z.pending[len(z.pending)-1]
	last.releases = append(last.releases, release)
}

// wait waits for all releases, after the last write. TCP_USER_TIMEOUT bounds the time.
func (z *zeroCopySender) wait() {
	if z == nil || z.loop == nil {
		return
	}
	released := make(chan struct{})
	z.after(func() { close(released) })
	select {
	case <-released:
	case <-z.loop.done:
	}
}

// zeroCopySend is the loopTask of one operation.
type zeroCopySend struct {
	z        *zeroCopySender
	fd       int
	p        []byte
	tag      uint32
	result   chan int // has room for both completions; only the first is read
	finished bool
	releases []func()
}

func (s *zeroCopySend) start(tag uint32) {
	s.tag = tag
	s.z.loop.ring.SendZeroCopy(tag, s.fd, s.p)
	s.z.mu.Lock()
	defer s.z.mu.Unlock()
	s.z.pending = append(s.z.pending, s)
}

func (s *zeroCopySend) complete(res int) {
	z := s.z
	if s.result <- res; z.loop.ring.More() {
		return
	}
	z.loop.remove(s.tag)
	z.mu.Lock()
	defer z.mu.Unlock()
	for s.finished = true; len(z.pending) > 0 && z.pending[0].finished; z.pending = slices.Delete(z.pending, 0, 1) {
		for _, release := range z.pending[0].releases {
			release()
		}
	}
}
