package main

import (
	"log/slog"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/cluster/demo"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/units"
)

// demoFlags are the flags that the demo and its two sub-commands share.
type demoFlags struct {
	opt        demo.Options
	deviceSize units.Bytes
	prewrite   units.Bytes
	logLevel   string
	tls        string
	transport  string
}

// demoCommand is `cfs demo`, with the commands on a cluster that stays below it.
func demoCommand() *cobra.Command {
	f := &demoFlags{deviceSize: cluster.DefaultDeviceSizeBytes}
	var long bool
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "run workloads and failures on a local cluster, and verify the data",
		Long: `Starts a cluster on this machine with files as devices, and mounts it. It copies a tree, measures
rates beside the local disk's, reads through a cache directory and over NFS, restores a snapshot,
kills the leader and verifies every byte. Without root or /dev/fuse, it uses the SDK instead of a
mount.

The tree is Go's source, or generated if Go is not installed. Removes everything at the end unless
--keep is given.`,
		Args: cobra.NoArgs,
		// The demo and its subcommands start servers and mounts that outlive them.
		PersistentPreRunE: func(*cobra.Command, []string) error { return closeInheritedOnExec() },
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.complete(cmd); err != nil {
				return err
			}
			f.opt.Quick = !long && !f.opt.Short
			return demo.Run(cmd.Context(), f.opt)
		},
	}
	f.add(cmd)
	cmd.Flags().StringVar(&f.opt.Dir, "dir", "", "empty or new directory for the cluster (default: a new one in "+demo.DefaultParent()+")")
	cmd.Flags().BoolVar(&f.opt.Keep, "keep", false, "leave the cluster mounted at the end, and start the dashboard")
	cmd.Flags().BoolVar(&long, "long", false, "use more data, build a program in the mount and kill all processes too; takes minutes")
	cmd.Flags().BoolVar(&f.opt.Short, "short", false, "run the steps of --long with a smaller tree and smaller files")
	cmd.AddCommand(f.upCommand())
	cmd.AddCommand(demoDirCommands()...)
	return cmd
}

// add adds the flags that say what the cluster is like.
func (f *demoFlags) add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.IntVar(&f.opt.Nodes, "nodes", 3, "number of nodes")
	fl.IntVar(&f.opt.Devices, "devices", 2, "number of devices per node")
	fl.Var(&f.deviceSize, "device-size", "size of each device, a sparse file")
	fl.StringVar(&f.tls, "tls", "on", "encrypt and authenticate all connections: on or off")
	fl.StringVar(&f.opt.MasterKeyFile, "master-key-file", "", "encrypt data and metadata at rest with the master key in `FILE`: 32 random bytes")
	addTransport(fl, &f.transport)
	fl.StringVar(&f.logLevel, "log-level", "warn", "log level of the launcher: debug, info, warn or error")
}

// complete finishes the options.
func (f *demoFlags) complete(cmd *cobra.Command) error {
	log, err := cli.NewLogger(cmd.ErrOrStderr(), f.logLevel)
	if err != nil {
		return err
	}
	if err := (*cli.OnOff)(&f.opt.TLS).Set(f.tls); err != nil {
		return cli.Usage("--tls", "%v", err)
	}
	if err := checkTransport(f.transport); err != nil {
		return err
	}
	key := masterkey.Options{Source: masterkey.Source{File: f.opt.MasterKeyFile}}
	if err := cli.CheckMasterKeySource(cmd.Flags(), key.Source); err != nil {
		return err
	}
	if _, err := key.Load(cmd.Context(), ""); err != nil {
		return cli.Usage("", "%v", err)
	}
	f.opt.MountArgs = []string{"--transport=" + f.transport}
	self, err := os.Executable()
	if err != nil {
		return cfs.E("find this program", cfs.KindOf(err), err)
	}
	_, notTerminal := unix.IoctlGetTermios(int(os.Stdout.Fd()), unix.TCGETS)
	f.opt.Binary, f.opt.Logger = self, log
	f.opt.Out, f.opt.Terminal = cmd.OutOrStdout(), notTerminal == nil
	f.opt.DeviceSizeBytes, f.opt.PrewriteBytes = int64(f.deviceSize), int64(f.prewrite)
	return nil
}

func (f *demoFlags) upCommand() *cobra.Command {
	var with []string
	var sites int
	cmd := &cobra.Command{
		Use:   "up",
		Short: "start a local cluster, mount it at DIR/" + demo.MountName + " and write DIR/env",
		Long: `Starts a cluster on this machine with files as devices, mounts it at DIR/` + demo.MountName + `, and writes DIR/env
for the shell's "source" command. Only --with smb needs root. If FUSE is unavailable, the cluster
runs without a mount, and the command prints what works without one.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.complete(cmd); err != nil {
				return err
			}
			if sites != 1 && sites != 2 {
				return cli.Usage("--sites", "invalid value %d: want 1 or 2", sites)
			}
			f.opt.TwoSites = sites == 2
			for _, part := range with {
				switch part {
				case "nfs":
					f.opt.NFS = true
				case "s3":
					f.opt.S3 = true
				case "smb":
					f.opt.SMB = true
				case "mgmt":
					f.opt.Mgmt = true
				default:
					return cli.Usage("--with", "unknown part %q: want nfs, s3, smb or mgmt", part)
				}
			}
			return demo.Up(cmd.Context(), f.opt)
		},
	}
	f.add(cmd)
	cmd.Flags().StringVar(&f.opt.Dir, "dir", "", "directory for the cluster")
	cmd.Flags().StringSliceVar(&with, "with", nil, "further parts to start: nfs (a gateway on loopback that exports / without root squash), s3 (a gateway on loopback for the buckets in /s3), smb (Samba on loopback with the share cfs), mgmt (the dashboard and SQL)")
	cmd.Flags().IntVar(&sites, "sites", 1, "number of sites: 2 adds a cluster in DIR/site-b that replicates with the first through cfs-conduit")
	cmd.Flags().Var(&f.prewrite, "prewrite", "write this much of each device before the start, for stable benchmark results")
	// It fails only for a name that is not a flag.
	_ = cmd.MarkFlagRequired("dir")
	return cmd
}

// demoDirCommand is a command on the cluster that was started in a directory.
func demoDirCommand(use, short string, run func(cmd *cobra.Command, dir string) error) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return run(cmd, dir) },
	}
	cmd.Flags().StringVar(&dir, "dir", "", "directory of the cluster, as given to \"demo up\"")
	// It fails only for a name that is not a flag.
	_ = cmd.MarkFlagRequired("dir")
	return cmd
}

// demoNodeCommand is a command on one of its nodes.
func demoNodeCommand(use, short string, run func(cmd *cobra.Command, dir string, node int) error) *cobra.Command {
	var node int
	cmd := demoDirCommand(use, short, func(cmd *cobra.Command, dir string) error { return run(cmd, dir, node) })
	cmd.Flags().IntVar(&node, "node", 0, "node ID, from 1")
	// It fails only for a name that is not a flag.
	_ = cmd.MarkFlagRequired("node")
	return cmd
}

// demoLoseCommand loses a device file.
func demoLoseCommand(logger *slog.Logger) *cobra.Command {
	var slot int
	cmd := demoNodeCommand("lose", "delete a node's device file; the node notices at its next start",
		func(_ *cobra.Command, dir string, node int) error { return demo.Lose(dir, node, slot, logger) })
	cmd.Flags().IntVar(&slot, "slot", 0, "slot of the device, from 0")
	return cmd
}

// demoDirCommands work on a cluster that stays.
func demoDirCommands() []*cobra.Command {
	silent := slog.New(slog.DiscardHandler)
	return []*cobra.Command{
		demoDirCommand("down", "stop and remove the cluster that was started in DIR", func(cmd *cobra.Command, dir string) error {
			return demo.Down(cmd.Context(), dir, silent)
		}),
		demoDirCommand("remount", "remount the cluster to empty its caches", func(cmd *cobra.Command, dir string) error {
			return demo.Remount(cmd.Context(), dir, silent)
		}),
		demoNodeCommand("kill", "kill a node with SIGKILL", func(_ *cobra.Command, dir string, node int) error {
			return demo.Kill(dir, node, silent)
		}),
		demoLoseCommand(silent),
		demoNodeCommand("restart", "start a node that was killed", func(cmd *cobra.Command, dir string, node int) error {
			return demo.Restart(cmd.Context(), dir, node, silent)
		}),
	}
}
