package resolver

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"
)

// attemptDelay is how long a connection attempt runs before the next address is tried (RFC 8305).
const attemptDelay = 250 * time.Millisecond

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// Dial is like d.DialContext for "tcp" and "udp", but resolves the host with Lookup.
func Dial(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" || net.ParseIP(host) != nil {
		return d.DialContext(ctx, network, addr)
	}
	addrs, err := Lookup(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return dialAny(ctx, d.DialContext, network, addrs, port)
}

// dialAny returns the first connection that it can make, or else the first error.
func dialAny(ctx context.Context, dial dialFunc, network string, addrs []netip.Addr, port string) (net.Conn, error) {
	// A broken route usually affects a whole address family, so the other one is tried second.
	if i := slices.IndexFunc(addrs, func(a netip.Addr) bool { return a.Is4() != addrs[0].Is4() }); i > 1 {
		addrs[1], addrs[i] = addrs[i], addrs[1]
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, errs, returned := make(chan net.Conn), make(chan error, len(addrs)), make(chan struct{})
	defer close(returned)
	attempt := func(addr netip.Addr) {
		conn, err := dial(ctx, network, net.JoinHostPort(addr.String(), port))
		if err != nil {
			errs <- err
			return
		}
		select {
		case conns <- conn:
		case <-returned:
			_ = conn.Close() // Another attempt won.
		}
	}
	var first error
	for started, failed := 0, 0; failed < len(addrs); {
		var next <-chan time.Time
		if started < len(addrs) {
			go attempt(addrs[started])
			started++
			next = time.After(attemptDelay)
		}
		select {
		case conn := <-conns:
			return conn, nil
		case err := <-errs:
			first = cmp.Or(first, err)
			failed++
		case <-next:
		}
	}
	return nil, first
}
