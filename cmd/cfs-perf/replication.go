package main

import (
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func benchReplicationCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.ReplicationConfig{BulkBytes: 512 << 20, BacklogBytes: 1 << 30}
	cmd := &cobra.Command{
		Use:   "replication",
		Short: "measure replication between two sites",
		Long: `Each round starts a site of three nodes, a site of two and cfs-conduit under --dir, with a proxy
that delays the link. Requires root.

  untar      tar unpacks --files files while the conduit is down, compared with an unpaired cluster
  catch-up   the other site applies that backlog, compared with the untar
  lag        from close or fsync until the other site's mount shows the contents, at 200 files
             a second and 20 ms of one-way delay
  backlog    the peak memory of any server after a backlog of --backlog, compared with a quarter
             of it. The first 256 MiB also fill the servers' caches, which the unpaired row shows
  bulk       one file of --bulk with 50 ms of one-way delay, compared with no delay`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchReplication, &cfg, &cfg.Progress)
		},
	}
	fl := cmd.Flags()
	f.add(fl, 3)
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	fl.Lookup("runtime").Usage = "duration of each lag workload"
	fl.IntVar(&cfg.Files, "files", 10_000, "files in the archive")
	fl.Var(&cfg.BulkBytes, "bulk", "size of the large file")
	fl.Var(&cfg.BacklogBytes, "backlog", "size of the large backlog")
	return cmd
}
