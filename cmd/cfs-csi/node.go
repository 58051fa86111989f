package main

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/driver"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/generation"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/supervisor"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

func newNodeCmd() *cobra.Command {
	var cfg driver.NodeConfig
	cmd := &cobra.Command{Use: "node", Short: "bind volumes into the pods of this node", Args: cobra.NoArgs}
	cmd.Flags().StringVar(&cfg.Socket, "socket", "", "unix socket to serve on, in kubelet's plugins_registry")
	cmd.Flags().StringVar(&cfg.NodeID, "node-name", "", "name of this Kubernetes node")
	cmd.Flags().DurationVar(&cfg.Linger, "linger", 0, "after SIGTERM, how long to keep holding mounts that have no daemon")
	mountDir, metrics := addMountDir(cmd), addMetrics(cmd)
	return setAction(cmd, func(ctx context.Context, log *slog.Logger) (err error) {
		if cfg.MountDir, err = mountDir(); err != nil {
			return err
		}
		reg, stop, err := metrics(log)
		if err != nil {
			return err
		}
		defer stop()
		cfg.Metrics, cfg.Logger = reg, log
		return driver.ServeNode(ctx, cfg)
	}, "socket", "node-name", "mount-dir")
}

func newMountCmd() *cobra.Command {
	var cfg supervisor.Config
	cmd := &cobra.Command{
		Use: "mount CLASS -- FLAG...", Short: `keep a class mounted on this node, with the given flags of "cfs mount"`, Args: cobra.MinimumNArgs(1),
	}
	cmd.Flags().StringVar(&cfg.ReadyFile, "ready-file", "", "file that exists while the mount for new pods has a live session")
	cmd.Flags().DurationVar(&cfg.AbortAfter, "abort-after", 2*time.Minute, "abort a mount with earlier settings that cannot be recovered for this long, so that its pods can end")
	mountDir := addMountDir(cmd)
	return setAction(cmd, func(ctx context.Context, log *slog.Logger) error {
		args := cmd.Flags().Args()
		if err := handle.CheckClass(args[0]); err != nil {
			return cli.Usage("CLASS", "%v", err)
		}
		dir, dirErr := mountDir()
		self, err := os.Executable()
		if err := cmp.Or(dirErr, err); err != nil {
			return err
		}
		cfg.Program, cfg.Class = filepath.Join(filepath.Dir(self), "cfs"), generation.Class{Dir: dir, Name: args[0]}
		cfg.Args, cfg.Logger = args[1:], log
		return supervisor.Run(ctx, cfg)
	}, "ready-file", "mount-dir")
}

// addMountDir declares --mount-dir. The returned function creates and resolves the directory.
func addMountDir(cmd *cobra.Command) func() (string, error) {
	dir := cmd.Flags().String("mount-dir", "", "directory with a mount point for each class")
	return func() (string, error) {
		if !filepath.IsAbs(*dir) {
			return "", cli.Usage("--mount-dir", "want an absolute path")
		}
		// Open claims are writable by all users, so those of the node must not reach them.
		if err := os.MkdirAll(*dir, 0o700); err != nil {
			return "", err
		}
		return filepath.EvalSymlinks(*dir)
	}
}
