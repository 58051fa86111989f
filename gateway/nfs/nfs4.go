package nfs

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/pnfs"
)

// addNFS4 creates the NFSv4.1 server.
func (s *Server) addNFS4(ctx context.Context) error {
	cfg := nfs4.Config{
		Exports: s.exports, Client: s.cfg.Client, StateDir: s.cfg.StateDir, Records: s.recordSet("nfs4:"),
		LeaseTime: s.cfg.LeaseTime, Observer: s.observer, Logger: s.cfg.Logger,
	}
	if s.cfg.Gateways != nil {
		cfg.Devices = &pnfs.Devices{Gateways: s.cfg.Gateways, Session: cfg.Client.Session, Now: time.Now, Logger: cfg.Logger}
	}
	server, err := nfs4.New(ctx, cfg)
	if err != nil {
		return err
	}
	s.onStop(server.Close)
	s.rpc.Register(proto.Program, proto.Version, server)
	return s.register(server)
}
