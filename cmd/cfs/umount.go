package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/mountd"
	"github.com/claudefs/claudefs/cmd/internal/cli"
)

// defaultUmountTimeout is how long an unmount waits for the last flush.
const defaultUmountTimeout = time.Minute

// newUmountCmd makes `cfs umount`.
func newUmountCmd() *cobra.Command {
	var timeout time.Duration
	var ifCrashed bool
	cmd := &cobra.Command{
		Use:   "umount MOUNTPOINT",
		Short: "unmount, and wait until dirty data is committed",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if timeout <= 0 {
				return cli.Usage("--timeout", "want a positive duration")
			}
			if ifCrashed {
				return mountd.RemoveIfCrashed(args[0], slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)))
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			return umount(ctx, args[0])
		},
	}
	cmd.Flags().DurationVar(&timeout, "timeout", defaultUmountTimeout, "maximum time for the unmount and the final flush; after it the command fails, but the daemon keeps flushing")
	cmd.Flags().BoolVar(&ifCrashed, "if-crashed", false, "only remove a mount that waits for a new daemon after a crash; its open files then fail")
	return cmd
}

// umount unmounts path and waits for the daemon to commit its dirty data, until ctx ends.
func umount(ctx context.Context, path string) error {
	var wait func(context.Context) error
	done := make(chan error, 1)
	// A path lookup blocks if it passes through a mount whose servers are down.
	go func() {
		var err error
		wait, err = mountd.Unmount(path)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil || wait == nil {
			return err
		}
		return wait(ctx)
	case <-ctx.Done():
		return cfs.Errorf("unmount "+path, cfs.Timeout, "the file system is not responding and may still be mounted")
	}
}
