package main

import (
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func benchNFSCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.NFSConfig{FileBytes: 1 << 30}
	cmd := &cobra.Command{
		Use:   "nfs",
		Short: "compare the NFS gateway with NFS-Ganesha and the SDK",
		Long: `Each round starts a cluster under --dir. One user-space NFSv3 client then runs each workload
against a new gateway and, with --ganesha, against NFS-Ganesha on a new mount with --sync-names.
That needs root and a running rpcbind. The large workloads also run on a new SDK client.

  write     sequential 1 MiB UNSTABLE writes, with one COMMIT at the end
  read      cold sequential 1 MiB reads
  create    empty files in one directory
  lookup    LOOKUP of those files
  getattr   GETATTR of those files

The gateway's ratios are to NFS-Ganesha, or else to the SDK. Server CPU time and peak memory are
those of the gateway, or of NFS-Ganesha and its mount together.`,
		Example: `  cfs-perf bench nfs --ganesha ganesha.nfsd`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchNFS, &cfg, &cfg.Progress)
		},
	}
	fl := cmd.Flags()
	f.add(fl, 3)
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	fl.Lookup("runtime").Usage = "duration of each small workload"
	fl.StringVar(&cfg.Ganesha, "ganesha", "", "path of ganesha.nfsd (default: do not measure NFS-Ganesha)")
	fl.Var(&cfg.FileBytes, "file", "size of the test file")
	fl.IntVar(&cfg.Depth, "depth", 8, "NFS calls in flight")
	return cmd
}
