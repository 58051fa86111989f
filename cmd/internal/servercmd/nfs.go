package servercmd

import (
	"context"
	"path/filepath"
	"sync"

	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/cmd/internal/nfscmd"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/node"
)

// nfsStateDir is the gateway's state directory inside the data directory.
const nfsStateDir = "nfs"

// waitWithNFS is like srv.Wait, but also runs the NFS gateway. The gateway stops first, because its
// final commit may need this server.
func (f *flags) waitWithNFS(ctx context.Context, srv *node.Node) error {
	log := f.cfg.Logger.With("part", "nfs")
	host := func() nfscmd.Host {
		cfg := srv.ClientConfig()
		cfg.Logger = log
		if f.trace {
			cfg.Traces = optrace.New(0, clientcmd.RecentTraces)
		}
		return nfscmd.Host{
			Host:     clientcmd.Host{Client: cfg, Registerer: srv.Registerer(), MetricsAddr: srv.MetricsAddr()},
			StateDir: filepath.Join(f.cfg.DataDir, nfsStateDir),
		}
	}
	serverCtx, stopServer := context.WithCancel(context.WithoutCancel(ctx))
	gatewayCtx, stopGateway := context.WithCancel(ctx)
	var gateway sync.WaitGroup
	defer gateway.Wait()
	defer stopGateway()
	gateway.Go(func() {
		defer stopServer()
		f.nfs.Keep(gatewayCtx, log, host)
	})
	return srv.Wait(serverCtx)
}
