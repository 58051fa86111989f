// Package ports reserves loopback TCP ports for servers that start later, or stop and start again.
//
// A port that was merely free a moment ago can be taken by another listener, or by an outgoing
// connection. A Reservation prevents that with a socket that is bound but does not listen. Linux
// still lets a listener with SO_REUSEADDR, such as one from net.Listen, use the port, and refuses
// connections while there is no listener.
package ports

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"syscall"
)

const (
	// lowestPort is the start of the range that Reserve chooses from.
	lowestPort = 10000
	// maxTries bounds the number of ports that Reserve tries.
	maxTries = 200
)

// Reservation keeps a port from being chosen by the kernel or by Reserve in any process.
type Reservation struct {
	Addr   string // HOST:PORT on 127.0.0.1
	socket *os.File
}

// Reserve reserves a port. It prefers ports below the ephemeral range, so outgoing connections
// cannot take the port of a server that outlives its reservation.
func Reserve() (*Reservation, error) {
	top := ephemeralLow()
	for try := 1; ; try++ {
		port := 0 // The kernel chooses if there is no room below its range.
		if top > lowestPort {
			port = lowestPort + rand.IntN(top-lowestPort)
		}
		r, err := reserve(port)
		if !errors.Is(err, syscall.EADDRINUSE) || try == maxTries {
			return r, err
		}
	}
}

func reserve(port int) (*Reservation, error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	socket, host := os.NewFile(uintptr(fd), "port reservation"), [4]byte{127, 0, 0, 1}
	// SO_REUSEADDR is set only after bind, so that bind conflicts with other reservations.
	err = syscall.Bind(fd, &syscall.SockaddrInet4{Addr: host, Port: port})
	if err == nil {
		err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	}
	var bound syscall.Sockaddr
	if err == nil {
		bound, err = syscall.Getsockname(fd)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("bind port %d: %w", port, err), socket.Close())
	}
	addr := netip.AddrPortFrom(netip.AddrFrom4(host), uint16(bound.(*syscall.SockaddrInet4).Port))
	return &Reservation{Addr: addr.String(), socket: socket}, nil
}

// Release ends the reservation. A listener on the port is not affected.
func (r *Reservation) Release() {
	_ = r.socket.Close() // The socket has no data to lose.
}

// ephemeralLow returns the first port that the kernel gives to outgoing connections.
func ephemeralLow() int {
	const usual = 32768
	raw, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return usual
	}
	low := 0
	if _, err := fmt.Sscan(string(raw), &low); err != nil {
		return usual
	}
	return low
}
