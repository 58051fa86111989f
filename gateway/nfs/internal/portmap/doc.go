// Package portmap speaks the portmapper protocols (RFC 1833), by which RPC clients find the port of
// a program. It answers queries for a fixed set of programs, registers programs with rpcbind, and
// queries the portmappers of other hosts.
//
//	withdraw, err := portmap.Publish(ctx, config)
//	if err != nil {
//		return err
//	}
//	defer withdraw(ctx)
//
// The built-in portmapper accepts no registrations and forwards no calls.
package portmap
