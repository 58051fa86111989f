package nfscmd

import (
	"context"
	"log/slog"
	"net"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/scrape"
)

// serveHealth answers health probes on the address of --health, if there is one.
func (f *Flags) serveHealth(ctx context.Context, g *Gateway, log *slog.Logger) error {
	if f.health == (address{}) {
		return nil
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", f.health.String())
	if err != nil {
		return cfs.E("listen for health probes", cfs.Unavailable, err)
	}
	g.stopHealth = scrape.ServeHealth(l, g.server.Healthy, log)
	return nil
}
