package servercmd

import (
	"context"
	"path/filepath"
	"sync"

	"github.com/claudefs/claudefs/cmd/internal/nfscmd"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/node"
)

const (
	// nfsStateDir is the gateway's state directory inside the data directory.
	nfsStateDir = "nfs"
	// nfsTraces is the number of recent operations whose stages the gateway remembers.
	nfsTraces = 4096
)

// waitWithNFS is like srv.Wait, but also runs the NFS gateway. The gateway stops first, because its
// final commit may need this server.
func (f *flags) waitWithNFS(ctx context.Context, srv *node.Node) error {
	host := func() nfscmd.Host {
		cfg := srv.ClientConfig()
		cfg.Logger = f.cfg.Logger.With("part", "nfs")
		if f.trace {
			cfg.Traces = optrace.New(0, nfsTraces)
		}
		return nfscmd.Host{
			Client: cfg, StateDir: filepath.Join(f.cfg.DataDir, nfsStateDir),
			Registerer: srv.Registerer(), MetricsAddr: srv.MetricsAddr(),
		}
	}
	serverCtx, stopServer := context.WithCancel(context.WithoutCancel(ctx))
	gatewayCtx, stopGateway := context.WithCancel(ctx)
	var gateway sync.WaitGroup
	defer gateway.Wait()
	defer stopGateway()
	gateway.Go(func() {
		defer stopServer()
		f.nfs.Keep(gatewayCtx, host)
	})
	return srv.Wait(serverCtx)
}
