package rpc

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

const (
	// maxGrowth is how much longer than its call a reply datagram may be. The source address of a
	// datagram can be forged, so a long reply would amplify an attack on that address.
	maxGrowth = 32
	// controlBytes holds one IP_PKTINFO or IPV6_PKTINFO message.
	controlBytes = 64
)

// datagram is the origin of a call that arrived over UDP.
type datagram struct {
	socket  *net.UDPConn
	slots   share
	control []byte // makes the reply come from the address that was called
}

// ServePacket serves calls on a UDP socket in the background. Closing the server closes the socket.
// A call has at most 4 KiB, and a reply that is much longer than its call becomes SYSTEM_ERR.
func (s *Server) ServePacket(socket *net.UDPConn) {
	local := addrPort(socket.LocalAddr())
	if err := requestDestinations(socket, local.Addr().Is4()); err != nil {
		s.warn("cannot learn the destination addresses of datagrams", "error", err)
	}
	s.addListener(socket, func() { s.readDatagrams(socket, local) })
}

func (s *Server) readDatagrams(socket *net.UDPConn, local netip.AddrPort) {
	slots := s.slots.share(1, MaxConnCalls)
	var creds credCache
	message := make([]byte, smallBytes)
	for {
		control := make([]byte, controlBytes)
		n, controlLen, flags, from, err := socket.ReadMsgUDPAddrPort(message, control)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		isCall := err == nil && n >= 8 && binary.BigEndian.Uint32(message[4:]) == msgCall
		if !isCall || flags&unix.MSG_TRUNC != 0 || slots.acquire(s.ctx, 1, false) != nil {
			continue
		}
		c := s.calls.Get().(*Call)
		c.datagram = &datagram{socket, slots, control[:controlLen]}
		c.From, c.To = unmap(from), destination(c.datagram.control, local)
		c.accepted = c.decodeHeader(append(c.smallRequest[:0], message[:n]...), &creds)
		s.dispatch(c)
	}
}

// requestDestinations makes the kernel report the address to which each datagram was sent.
func requestDestinations(socket *net.UDPConn, ipv4 bool) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	level, option := unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO
	if ipv4 {
		level, option = unix.IPPROTO_IP, unix.IP_PKTINFO
	}
	var setErr error
	err = raw.Control(func(fd uintptr) { setErr = unix.SetsockoptInt(int(fd), level, option, 1) })
	return errors.Join(err, setErr)
}

// destination returns the address in a packet information message, or else the socket's address.
func destination(control []byte, local netip.AddrPort) netip.AddrPort {
	if len(control) < unix.SizeofCmsghdr {
		return local
	}
	addr := local.Addr()
	switch h, data, _, err := unix.ParseOneSocketControlMessage(control); {
	case err != nil:
	case h.Level == unix.IPPROTO_IP && len(data) >= unix.SizeofInet4Pktinfo:
		addr = netip.AddrFrom4([4]byte(data[4:]))
	case h.Level == unix.IPPROTO_IPV6 && len(data) >= unix.SizeofInet6Pktinfo:
		addr = netip.AddrFrom16([16]byte(data)).Unmap()
	}
	return netip.AddrPortFrom(addr, local.Port())
}

func (d *datagram) send(c *Call) {
	if c.Reply.Len()-markBytes > c.Size+maxGrowth {
		c.fail(SystemErr)
	}
	// The caller repeats a call whose reply is lost.
	_, _, _ = d.socket.WriteMsgUDPAddrPort(c.Reply.B[markBytes:], d.control, c.From)
}
