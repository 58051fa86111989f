package portmap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

const (
	// rpcbindSocket is the only address on which rpcbind accepts registrations.
	rpcbindSocket = "unix:/run/rpcbind.sock"
	// rpcbindTimeout bounds registering or withdrawing all services.
	rpcbindTimeout = 10 * time.Second
	// The limits of the built-in portmapper.
	maxConns, maxCalls = 256, 256
)

// Config describes the services to publish.
type Config struct {
	Addr     netip.Addr // on which the services listen
	Services []Service
	Logger   *slog.Logger
}

// Publish answers queries for the services on port 111, or registers them with rpcbind if it cannot
// listen there. The returned function undoes that.
func Publish(ctx context.Context, cfg Config) (withdraw func(context.Context) error, _ error) {
	s := rpc.NewServer(rpc.Config{MemoryBytes: 1, MaxConns: maxConns, MaxCalls: maxCalls, Logger: cfg.Logger})
	listenErr := listen(s, cfg)
	if listenErr == nil {
		return func(context.Context) error { s.Close(); return nil }, nil
	}
	r := &registrar{Config: cfg, rpc: s}
	withdraw = func(ctx context.Context) error {
		defer s.Close()
		return r.unregister(ctx)
	}
	if err := r.register(ctx); err != nil {
		err = fmt.Errorf("cannot run a portmapper (%w) or register with rpcbind (%w)", listenErr, err)
		return nil, errors.Join(err, withdraw(ctx))
	}
	return withdraw, nil
}

func listen(s *rpc.Server, cfg Config) error {
	addr := netip.AddrPortFrom(cfg.Addr, Port)
	stream, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(addr))
	if err != nil {
		return err
	}
	packets, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(addr))
	if err != nil {
		return errors.Join(err, stream.Close())
	}
	var table Table
	for vers := uint32(4); vers >= 2; vers-- {
		table = append(table, Service{Prog: Program, Vers: vers, Port: Port}, Service{Prog: Program, Vers: vers, Port: Port, UDP: true})
	}
	append(table, cfg.Services...).Register(s)
	s.Serve(stream)
	s.ServePacket(packets)
	return nil
}

// registrar registers services with rpcbind.
type registrar struct {
	Config
	rpc        *rpc.Server
	registered []mapping
}

// mapping is a registration: a service at an address of one family.
type mapping struct {
	Service
	host netip.Addr
}

func (r *registrar) register(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rpcbindTimeout)
	defer cancel()
	conn, err := r.rpc.Dial(ctx, rpcbindSocket)
	if err != nil {
		return err
	}
	defer conn.Close()
	taken, err := r.takenPrograms(ctx, conn)
	if err != nil {
		return err
	}
	hosts := []netip.Addr{r.Addr}
	if r.Addr == netip.IPv6Unspecified() {
		hosts = append(hosts, netip.IPv4Unspecified())
	}
	for _, s := range r.Services {
		if slices.Contains(taken, s.Prog) {
			continue
		}
		for _, host := range hosts {
			m := mapping{s, host}
			if _, err := m.call(ctx, conn, procUnset); err != nil { // A killed server leaves its entries.
				return err
			}
			switch ok, err := m.call(ctx, conn, procSet); {
			case err != nil:
				return err
			case !ok:
				return fmt.Errorf("rpcbind refused program %d version %d: another user has registered it", s.Prog, s.Vers)
			}
			r.registered = append(r.registered, m)
		}
	}
	return nil
}

// takenPrograms returns the optional programs that another live server has registered. If a
// required one is taken, it returns an error.
func (r *registrar) takenPrograms(ctx context.Context, conn *rpc.Conn) (taken []uint32, _ error) {
	host := r.Addr
	if host.IsUnspecified() {
		host = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	for _, s := range r.Services {
		if s.UDP {
			continue
		}
		port, err := getPort(ctx, conn, s.Prog, s.Vers)
		if err != nil {
			return nil, err
		}
		if port == 0 || port == s.Port {
			continue
		}
		other, err := r.rpc.Dial(ctx, netip.AddrPortFrom(host, port).String())
		if err != nil {
			continue
		}
		if other.Close(); !s.Optional {
			return nil, fmt.Errorf("another server on port %d has registered program %d", port, s.Prog)
		}
		r.Logger.Warn("another server has registered an NFSv3 locking program; stop rpc.statd and unmount NFSv3 on this host",
			"program", s.Prog, "port", port)
		taken = append(taken, s.Prog)
	}
	return taken, nil
}

func (r *registrar) unregister(ctx context.Context) error {
	if len(r.registered) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rpcbindTimeout)
	defer cancel()
	conn, err := r.rpc.Dial(ctx, rpcbindSocket)
	if err != nil { // rpcbind may be stopped first when the host shuts down.
		r.Logger.Warn("cannot unregister from rpcbind", "err", err)
		return nil
	}
	defer conn.Close()
	for _, m := range r.registered {
		if _, err := m.call(ctx, conn, procUnset); err != nil {
			return fmt.Errorf("unregister from rpcbind: %w", err)
		}
	}
	return nil
}

// call sends SET or UNSET, and reports whether rpcbind accepted it.
func (m mapping) call(ctx context.Context, conn *rpc.Conn, proc uint32) (bool, error) {
	var w xdr.Writer
	w.Uint32(m.Prog)
	w.Uint32(m.Vers)
	w.String(netID(m.UDP, m.host.Is6()))
	w.String(universal(m.host, m.Port))
	w.String("") // rpcbind takes the owner from the socket.
	results, err := conn.Call(ctx, Program, 3, proc, rpc.Cred{}, w.B)
	if err != nil {
		return false, err
	}
	r := xdr.NewReader(results)
	return r.Bool(), r.Err()
}
