package portmap

import (
	"context"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

// Dial asks the portmapper at an address for the TCP port of a program, and connects to that port
// on the same host. Both connections come from source.
func Dial(ctx context.Context, s *rpc.Server, source netip.Addr, portmapper netip.AddrPort, prog, vers uint32) (*rpc.Conn, error) {
	conn, err := s.DialFrom(ctx, source, portmapper.String())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	query := getPort
	if portmapper.Addr().Is6() { // Version 2 knows only IPv4.
		query = getPort6
	}
	switch port, err := query(ctx, conn, prog, vers); {
	case err != nil:
		return nil, err
	case port == 0:
		return nil, fmt.Errorf("program %d is not registered on %s", prog, portmapper.Addr())
	default:
		return s.DialFrom(ctx, source, netip.AddrPortFrom(portmapper.Addr(), port).String())
	}
}

// getPort returns the TCP port of a program, or 0.
func getPort(ctx context.Context, conn *rpc.Conn, prog, vers uint32) (uint16, error) {
	var w xdr.Writer
	for _, v := range [...]uint32{prog, vers, protoTCP, 0} {
		w.Uint32(v)
	}
	results, err := conn.Call(ctx, Program, 2, procGet, rpc.Cred{}, w.B)
	if err != nil {
		return 0, err
	}
	r := xdr.NewReader(results)
	port := r.Uint32()
	if port > math.MaxUint16 {
		r.Fail()
	}
	return uint16(port), r.Err()
}

// getPort6 is like getPort, for IPv6.
func getPort6(ctx context.Context, conn *rpc.Conn, prog, vers uint32) (uint16, error) {
	var w xdr.Writer
	w.Uint32(prog)
	w.Uint32(vers)
	for _, s := range [...]string{netID(false, true), "", ""} {
		w.String(s)
	}
	results, err := conn.Call(ctx, Program, 3, procGet, rpc.Cred{}, w.B)
	if err != nil {
		return 0, err
	}
	r := xdr.NewReader(results)
	return portOf(r.String(maxString)), r.Err()
}

// portOf returns the port in a universal address, or 0.
func portOf(addr string) uint16 {
	parts := strings.Split(addr, ".")
	if len(parts) < 3 {
		return 0
	}
	high, highErr := strconv.ParseUint(parts[len(parts)-2], 10, 8)
	low, lowErr := strconv.ParseUint(parts[len(parts)-1], 10, 8)
	if highErr != nil || lowErr != nil {
		return 0
	}
	return uint16(high<<8 | low)
}
