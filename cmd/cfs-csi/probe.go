package main

import (
	"context"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/driver"
)

func newProbeCmd() *cobra.Command {
	cmd := &cobra.Command{Use: "probe", Short: "check that a controller or node plugin responds, even if the cluster is down", Args: cobra.NoArgs}
	socket := cmd.Flags().String("socket", "", "unix socket that it serves on")
	return setAction(cmd, func(ctx context.Context, _ *slog.Logger) error { return driver.Probe(ctx, *socket) }, "socket")
}
