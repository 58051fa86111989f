package nfscmd

import (
	"context"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// EnableReload makes SIGHUP reload the exports, as cli.NewReloader describes. Keep or ServeReloads
// handles the requests.
func (f *Flags) EnableReload(cmd *cobra.Command) { f.reloader = cli.NewReloader(cmd, "export") }

// ServeReloads reloads a gateway's exports on each request, until ctx ends.
func (f *Flags) ServeReloads(ctx context.Context, g *Gateway, log *slog.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.reloader.Requests:
			f.reload(ctx, g, log)
		}
	}
}

// reload reads the exports again. g is nil if the gateway has not started yet.
func (f *Flags) reload(ctx context.Context, g *Gateway, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	var list exportList
	err := f.reloader.Read(&list)
	if err == nil && g != nil {
		err = g.server.SetExports(ctx, list)
	}
	if err != nil {
		log.Error("cannot reload the NFS exports; the previous ones still apply", "err", err)
		return
	}
	f.exports = list
	log.Info("reloaded the NFS exports", "exports", list.String())
	if g != nil && !f.Enabled() {
		log.Warn("no configuration file lists an NFS export, so all clients are refused")
	}
}
