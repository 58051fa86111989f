package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
)

func formatCommand() *cobra.Command {
	var confirmed bool
	cmd := &cobra.Command{
		Use:   "format DEVICE",
		Short: "erase a device so that a server can use it",
		Long: `Erases the partition table, file system or other content of DEVICE by zeroing its first
and last MiB. The server that is given the device next assigns it a device ID.
A blank device needs no formatting.

The command refuses a device that is mounted or in use. It refuses a ClaudeFS device
unless --yes is given. DEVICE is a file, a block device or an NVMe character device.`,
		Example: "  cfs-storaged format /dev/nvme1n1",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := format(args[0], confirmed); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s is erased. Give it to a server with --device or \"cfs admin device add\".\n", args[0])
			return err
		},
	}
	cmd.Flags().BoolVar(&confirmed, "yes", false, "erase the device even if it holds ClaudeFS data")
	return cmd
}

// format erases the device at path. Unless confirmed, it refuses one that may hold ClaudeFS data.
func format(path string, confirmed bool) (err error) {
	if err := nvme.CheckUnused(path); err != nil {
		return err
	}
	disk, err := nvme.OpenDisk(path, iopath.RingConfig{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	sb, err := nvme.ReadSuperblock(disk)
	switch {
	case confirmed || cfs.KindOf(err) == cfs.NotFound:
		return nvme.Erase(disk)
	case err != nil:
		return cfs.Errorf("format "+path, cfs.KindOf(err), "it may hold ClaudeFS data (%w); add --yes to destroy it", err)
	}
	return cfs.Errorf("format "+path, cfs.Exists, "it is device %s of cluster %q; add --yes to destroy its data", sb.Device, sb.ClusterID)
}
