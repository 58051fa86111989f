package main

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/wire"
)

// serveMetrics returns a registry, and serves it until stop is called if --metrics is set.
type serveMetrics func(*slog.Logger) (reg *prometheus.Registry, stop func(), err error)

// addMetrics declares --metrics.
func addMetrics(cmd *cobra.Command) serveMetrics {
	addr := cmd.Flags().String("metrics", "", "[HOST]:PORT for /metrics, over plain HTTP (default: none)")
	return func(log *slog.Logger) (*prometheus.Registry, func(), error) {
		reg := prometheus.NewRegistry()
		if *addr == "" {
			return reg, func() {}, nil
		}
		listener, err := wire.Listen(*addr)
		if err != nil {
			return nil, nil, cli.Usage("--metrics", "%v", err)
		}
		return reg, scrape.Server{Registry: reg, Logger: log}.Serve(listener), nil
	}
}
