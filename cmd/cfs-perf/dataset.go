package main

import (
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/perf"
)

func benchDatasetCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.DatasetConfig{FileBytes: 1 << 30}
	cmd := &cobra.Command{
		Use:   "dataset",
		Short: "benchmark epochs over small files, snapshot mounts and the cache directory",
		Long: `Starts a temporary cluster under --dir, and runs each cold workload on a new mount.
Requires root. Select workloads with --shape:

  images   two shuffled epochs over 110 kB files, on a live mount and on a snapshot mount
  samples  the same with 4 kB files
  remove   rm -r of 4 kB files that another mount has just written
  stream   a cold read of a large file with -o stream, compared with a default mount
  cache    the same through a cache directory, then passed through from the cache's disk

Reports the CPU time of the application, the mount and the servers, and the requests for
each small file or MiB.`,
		Example: `  cfs-perf bench dataset --tls on
  cfs-perf bench dataset --shape cache --file 4GiB`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Rounds, cfg.Seed = f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchDataset, &cfg, &cfg.Progress)
		},
	}
	fl := cmd.Flags()
	f.add(fl, 5)
	fl.StringVar(&cfg.Cfs, "cfs", besideSelf("cfs"), "path of the cfs binary")
	fl.StringVar(&cfg.Dir, "dir", defaultDir(), "directory for the temporary cluster and the cache directory, on the disk to measure")
	fl.StringSliceVar(&cfg.Shapes, "shape", nil, "workloads to run (default: all)")
	fl.Var((*cli.OnOff)(&cfg.TLS), "tls", "encrypt all connections")
	fl.IntVar(&cfg.Files, "files", 4000, "number of small files in each workload")
	fl.Var(&cfg.FileBytes, "file", "size of the large file")
	return cmd
}
