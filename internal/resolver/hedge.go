package resolver

import (
	"context"
	"net"
	"net/netip"
	"time"
)

const (
	// hedgeAfter is how long the system's lookup runs alone.
	hedgeAfter = 150 * time.Millisecond
	// hedgeServerTimeout is how long the second lookup waits for each name server.
	hedgeServerTimeout = 300 * time.Millisecond
)

// hedgedLookup backs a slow lookup with a second one that moves on quickly from a silent server.
func hedgedLookup(ctx context.Context, host string) ([]netip.Addr, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	hedged := make(chan []netip.Addr, 1)
	timer := time.AfterFunc(hedgeAfter, func() {
		// Without StrictErrors, a timeout would lead on to the next search domain, where the name may
		// belong to another machine. A failure is ignored, because the servers may only be slow.
		hedge := &net.Resolver{PreferGo: true, StrictErrors: true, Dial: dialBriefly}
		if addrs, err := lookupWith(ctx, hedge, host); err == nil {
			hedged <- addrs
			cancel()
		}
	})
	defer timer.Stop()
	addrs, err := lookupWith(ctx, net.DefaultResolver, host)
	if err != nil && len(hedged) > 0 {
		return <-hedged, nil
	}
	return addrs, err
}

func dialBriefly(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err == nil {
		// Package net would overwrite a deadline that is set now. The call fails if it has closed conn.
		time.AfterFunc(hedgeServerTimeout, func() { _ = conn.SetDeadline(time.Now()) })
	}
	return conn, err
}

// lookupWith is like LookupNetIP, but keeps the zones of link-local addresses.
func lookupWith(ctx context.Context, r *net.Resolver, host string) ([]netip.Addr, error) {
	ips, err := r.LookupIPAddr(ctx, host)
	var addrs []netip.Addr
	for _, ip := range ips {
		if addr, ok := netip.AddrFromSlice(ip.IP); ok {
			addrs = append(addrs, addr.Unmap().WithZone(ip.Zone))
		}
	}
	return addrs, err
}
