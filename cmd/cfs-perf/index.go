package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func benchIndexCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.IndexConfig{Load: loadBulk}
	cmd := &cobra.Command{
		Use:   "index",
		Short: "measure the index of cfs mgmt and its queries",
		Long: `Starts three nodes, a mount and cfs mgmt under --dir. Requires root, and cfs-query beside cfs.

  paced    1,000 creates a second: the servers' CPU time with and without the index, and the
           highest lag, the CPU time and the peak memory of cfs mgmt
  create   creates as fast as one process can, compared with a cluster without the index
  scan     the first scan of --inodes files, and the peak memory of cfs mgmt
  du       du -s of those files through the mount
  others   the reports and an aggregate of cfs query over those files, compared with du`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds = perf.Duration(f.runtime), f.rounds
			return measure(cmd, &f.out, perf.BenchIndex, &cfg, &cfg.Progress)
		},
	}
	fl := cmd.Flags()
	f.add(fl, 3)
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	f.runtime = 10 * time.Second // Several rounds of the indexer.
	runtime := fl.Lookup("runtime")
	runtime.Usage, runtime.DefValue = "duration of each workload", f.runtime.String()
	fl.IntVar(&cfg.Inodes, "inodes", 1_000_000, "files in the large namespace")
	return cmd
}
