// Command cfs-csi is the Kubernetes storage driver. It is a program of its own so that cfs does not
// link the CSI libraries.
package main

import (
	"context"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
)

func main() { os.Exit(cli.Main(newRoot())) }

func newRoot() *cobra.Command {
	root := &cobra.Command{Use: "cfs-csi", Short: "the CSI driver of ClaudeFS, which its Helm chart runs"}
	root.AddCommand(newControllerCmd(), newNodeCmd(), newMountCmd(), newProbeCmd())
	return root
}

// setAction adds --log-level to cmd, marks the required flags, and makes run its action.
func setAction(cmd *cobra.Command, run func(context.Context, *slog.Logger) error, required ...string) *cobra.Command {
	level := cmd.Flags().String("log-level", "info", "debug, info, warn or error")
	for _, name := range required {
		_ = cmd.MarkFlagRequired(name) // It fails only for an unknown flag.
	}
	cmd.RunE = func(*cobra.Command, []string) error {
		log, err := cli.NewLogger(cmd.ErrOrStderr(), *level)
		if err != nil {
			return err
		}
		return run(cmd.Context(), log)
	}
	return cmd
}
