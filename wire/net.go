package wire

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/resolver"
)

// peerTimeout bounds how long a peer may be silent in the middle of a frame,
// take nothing of what is written to it, or leave data unacknowledged (the
// whole host is gone), before its connection is given up.
const peerTimeout = 5 * time.Second

// Keepalive of idle TCP connections: a vanished host is noticed after about peerTimeout.
const (
	keepIdle     = 2 * time.Second
	keepInterval = time.Second
	keepCount    = 3
)

// unixBufferBytes is the socket buffer of unix sockets, which have no automatic
// tuning: a whole shard at a time. TCP is left to the kernel's tuning, which a
// fixed size would turn off.
const unixBufferBytes = 1 << 20

const unixPrefix = "unix:"

// Listen listens on addr, "HOST:PORT" or "unix:/path". An address that is in use is
// cfs.Busy, one that makes no sense cfs.Usage; both name it. A socket file that
// a dead process has left is replaced. A name that does not resolve, or an address that the machine
// lacks, is cfs.Unavailable: both are normal while a network starts. Only root and the caller's user
// can connect to a unix socket, unless the caller changes its mode.
func Listen(addr string) (net.Listener, error) {
	op := "listen on " + addr
	lc := net.ListenConfig{KeepAliveConfig: keepAlive()}
	lc.SetMultipathTCP(false) // No client uses it.
	path, isUnix := strings.CutPrefix(addr, unixPrefix)
	if !isUnix {
		numeric, err := resolveListenAddr(addr)
		if resolver.Failed(err) {
			return nil, cfs.E(op, cfs.Unavailable, err)
		}
		if err != nil {
			return nil, cfs.E(op, cfs.Usage, err)
		}
		ln, err := lc.Listen(context.Background(), "tcp", numeric)
		return ln, listenError(op, err)
	}
	if path == "" {
		return nil, cfs.Errorf(op, cfs.Usage, "no path after %q", unixPrefix)
	}
	lc.Control = restrictSocket
	ln, err := lc.Listen(context.Background(), "unix", path)
	if errors.Is(err, syscall.EADDRINUSE) && abandonedSocket(path) {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, listenError(op, err)
		}
		ln, err = lc.Listen(context.Background(), "unix", path)
	}
	return ln, listenError(op, err)
}

// restrictSocket sets the mode that bind(2) gives to the socket's file. With a chmod after the
// bind, another user could connect in between, and a server would treat that user as a client.
func restrictSocket(_, _ string, socket syscall.RawConn) (err error) {
	controlErr := socket.Control(func(fd uintptr) { err = unix.Fchmod(int(fd), 0o600) })
	return errors.Join(controlErr, err)
}

// resolveListenAddr checks HOST:PORT, and replaces a host name with its address.
func resolveListenAddr(addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil && addr != "" { // An empty address means any.
		return "", err
	}
	if _, err := net.LookupPort("tcp", port); err != nil {
		return "", fmt.Errorf("invalid port %q", port)
	}
	if host == "" {
		return addr, nil
	}
	ip, err := resolver.ListenAddr(context.Background(), host)
	return net.JoinHostPort(ip.String(), port), err
}

// listenError classifies err; it returns a plain nil for nil.
func listenError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.EADDRINUSE):
		return cfs.Errorf(op, cfs.Busy, "address already in use")
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return cfs.E(op, cfs.Unavailable, err)
	}
	return cfs.E(op, cfs.KindOf(err), err)
}

// abandonedSocket reports a socket file that nobody listens on.
func abandonedSocket(path string) bool {
	fi, err := os.Lstat(path)
	if err != nil || fi.Mode().Type() != fs.ModeSocket {
		return false
	}
	c, err := net.Dial("unix", path)
	if err == nil {
		c.Close()
		return false
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// dial connects to addr, "HOST:PORT" or "unix:/path". Whatever goes wrong but
// the end of ctx is cfs.Unavailable.
func dial(ctx context.Context, addr string) (nc net.Conn, err error) {
	d := net.Dialer{KeepAliveConfig: keepAlive()}
	if path, ok := strings.CutPrefix(addr, unixPrefix); ok {
		nc, err = d.DialContext(ctx, "unix", path)
	} else {
		nc, err = resolver.Dial(ctx, &d, "tcp", addr)
	}
	switch {
	case err != nil && ctx.Err() != nil && !resolver.Failed(err):
		return nil, cfs.ContextError(ctx, "connect to "+addr)
	case err != nil:
		return nil, cfs.E("connect to "+addr, cfs.Unavailable, err)
	}
	tune(nc)
	return nc, nil
}

// blameLookup gives the timeout of a wait for a connection its cause, if that is the name's lookup.
func blameLookup(addr string, err error) error {
	if cause := resolver.Unresolved(addr); cause != nil && cfs.KindOf(err) == cfs.Timeout {
		return cfs.E("", cfs.Timeout, cause)
	}
	return err
}

func keepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: keepIdle, Interval: keepInterval, Count: keepCount}
}

// tune sets a new connection's options, on both sides. Where the kernel refuses
// one the connection works all the same.
func tune(nc net.Conn) {
	switch c := nc.(type) {
	case *net.TCPConn:
		c.SetNoDelay(true)
		if rc, err := c.SyscallConn(); err == nil {
			rc.Control(func(fd uintptr) {
				unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(peerTimeout.Milliseconds()))
			})
		}
	case *net.UnixConn:
		c.SetReadBuffer(unixBufferBytes)
		c.SetWriteBuffer(unixBufferBytes)
	}
}

// hungUp reports that the peer has closed its side, though unread data may be before it.
func hungUp(nc net.Conn) bool {
	sc, ok := socketOf(nc).(syscall.Conn)
	if !ok {
		return false
	}
	rc, err := sc.SyscallConn()
	if err != nil {
		return true
	}
	fds := []unix.PollFd{{Events: unix.POLLRDHUP}}
	err = rc.Control(func(fd uintptr) {
		fds[0].Fd = int32(fd)
		unix.Poll(fds, 0)
	})
	return err != nil || fds[0].Revents&(unix.POLLRDHUP|unix.POLLHUP|unix.POLLERR) != 0
}

// peerAddr is how errors and logs call the other side of an accepted connection.
func peerAddr(nc net.Conn) string {
	a := nc.RemoteAddr()
	if a == nil {
		return "unknown"
	}
	if a.Network() == "unix" {
		return unixPrefix + a.String()
	}
	return a.String()
}
