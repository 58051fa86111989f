package wire

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// rampBytes is the volume of large calls after which further handshakes cost little in
	// comparison. One connection of a fast link moves it in about 30 ms.
	rampBytes = 32 << 20
	// maxSmallCallBytes is the size up to which a call never queues to save a handshake.
	maxSmallCallBytes = 64 << 10
	// nearRoundTrip is the round trip up to which TCP's window does not limit a connection.
	nearRoundTrip = time.Millisecond
	// rampStallTimeout is how long the connections may complete no large call before more are opened.
	rampStallTimeout = 250 * time.Millisecond
)

// connRamp saves a short burst the handshakes of further connections to an address. The first
// rampBytes of large calls to a near server share the open connections, as long as those make
// progress. Pool.mu guards it.
type connRamp struct {
	roundTrip time.Duration // of the latest connection to the address; 0 if unknown
	bytes     int64         // of the calls since the pool last closed an idle connection
	calls     int           // those in flight
	// waitingSince is when the calls last made progress. It is zero if none is in flight and the last
	// one has succeeded, so that a retry after a timeout does not restart the clock.
	waitingSince time.Time
}

// covers reports whether a call of the given size is subject to the ramp.
func (r *connRamp) covers(bytes int64) bool { return bytes > maxSmallCallBytes && r.bytes < rampBytes }

// begin records a call that the ramp covers, and reports whether it must share the open
// connections. Until the address's round trip is known, that to another server stands in for it.
func (r *connRamp) begin(bytes int64, dir *Directory) (share bool) {
	r.bytes += bytes
	r.calls++
	if r.waitingSince.IsZero() {
		r.waitingSince = time.Now()
	}
	roundTrip := r.roundTrip
	if roundTrip == 0 {
		roundTrip = time.Duration(dir.roundTrip.Load())
	}
	near := roundTrip > 0 && roundTrip <= nearRoundTrip
	return near && time.Since(r.waitingSince) < rampStallTimeout
}

// end records the result of a call that begin has recorded.
func (r *connRamp) end(succeeded bool) {
	r.calls--
	switch {
	case !succeeded:
	case r.calls > 0:
		r.waitingSince = time.Now()
	default:
		r.waitingSince = time.Time{}
	}
}

// restart makes the next burst count as the first.
func (r *connRamp) restart() {
	r.bytes = 0
	if r.calls == 0 {
		r.waitingSince = time.Time{}
	}
}

// roundTripOf returns the shortest round trip of a connection, or 0 if it is unknown. The kernel
// measures it, so unlike the duration of a dial, it does not grow when the CPUs are busy.
func roundTripOf(c *Conn) (roundTrip time.Duration) {
	if c.via != "" { // The socket leads only to the relay.
		return 0
	}
	switch s := socketOf(c.nc).(type) {
	case interface{ RoundTrip() time.Duration }: // a simulated socket
		return s.RoundTrip()
	case *net.TCPConn:
		if info := tcpInfo(s); info != nil {
			return time.Duration(max(info.Min_rtt, 1)) * time.Microsecond
		}
	}
	return 0
}

// tcpInfo returns nil if the socket is closed.
func tcpInfo(s *net.TCPConn) (info *unix.TCPInfo) {
	if raw, err := s.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // It fails only for a closed socket, whose calls fail too.
			if i, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				info = i
			}
		})
	}
	return info
}
