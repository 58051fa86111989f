package nfs

import (
	"context"
	"net"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/mount"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs3"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nlm"
	"github.com/claudefs/claudefs/gateway/nfs/internal/portmap"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// maxDatagramCalls bounds the UDP calls in flight, of which the socket may use an eighth.
const maxDatagramCalls = 256

// addLockManager creates the servers of NLM and NSM.
func (s *Server) addLockManager(ctx context.Context) (err error) {
	s.nlm, err = nlm.New(ctx, nlm.Config{
		Exports: s.exports, Session: s.cfg.Client.Session, Holds: s.cfg.Client.HoldsLock, RPC: s.rpc,
		Observer: s.observer, StateDir: s.cfg.StateDir, Records: s.recordSet("nsm:"), Logger: s.cfg.Logger,
	})
	if err != nil {
		return err
	}
	s.cfg.Client.WatchLocks(s.nlm.OwnerLost)
	s.onStop(s.nlm.Close)
	s.rpc.Register(nlm.Program, nlm.Version, s.nlm)
	s.rpc.Register(nlm.StatusProgram, nlm.StatusVersion, s.nlm.Status())
	return nil
}

// publish makes the gateway known to the portmapper, and then asks clients to reclaim their locks.
func (s *Server) publish(ctx context.Context) error {
	if s.cfg.Portmap {
		if err := s.startPortmap(ctx); err != nil {
			return cfs.E("start NFS gateway", cfs.Unavailable, err)
		}
	}
	s.nlm.Start()
	return nil
}

func (s *Server) startPortmap(ctx context.Context) error {
	addr := s.listener.Addr().(*net.TCPAddr).AddrPort()
	// A Linux client announces its restart over UDP. Any port will do, but a firewall is simpler if
	// it is the same.
	local := net.UDPAddrFromAddrPort(addr)
	socket, err := net.ListenUDP("udp", local)
	if err != nil {
		local.Port = 0
		if socket, err = net.ListenUDP("udp", local); err != nil {
			return err
		}
	}
	datagrams := rpc.NewServer(rpc.Config{MaxCalls: maxDatagramCalls, Logger: s.cfg.Logger})
	datagrams.Register(nlm.StatusProgram, nlm.StatusVersion, s.nlm.Status())
	datagrams.ServePacket(socket)
	s.onStop(datagrams.Close)

	port, udpPort := addr.Port(), socket.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	withdraw, err := portmap.Publish(ctx, portmap.Config{Addr: addr.Addr().Unmap(), Logger: s.cfg.Logger, Services: []portmap.Service{
		{Prog: nfs3.Program, Vers: nfs3.Version, Port: port},
		{Prog: nfs3.Program, Vers: 4, Port: port},
		{Prog: mount.Program, Vers: mount.Version, Port: port},
		{Prog: nlm.Program, Vers: nlm.Version, Port: port, Optional: true},
		{Prog: nlm.StatusProgram, Vers: nlm.StatusVersion, Port: port, Optional: true},
		{Prog: nlm.StatusProgram, Vers: nlm.StatusVersion, Port: udpPort, Optional: true, UDP: true},
	}})
	if err == nil {
		s.onClose(withdraw)
	}
	return err
}
