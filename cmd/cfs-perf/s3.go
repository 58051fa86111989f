package main

import (
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func benchS3Command() *cobra.Command {
	var f benchFlags
	cfg := perf.S3Config{ObjectBytes: 128 << 20}
	cmd := &cobra.Command{
		Use:   "s3",
		Short: "compare the S3 gateway with versitygw's POSIX backend on a mount",
		Long: `Each round starts a cluster under --dir. One client then runs each workload against a new cfs-s3
and, with --versitygw, against versitygw on a new mount, which needs root. Requests use HTTP and
unsigned bodies.

  put, get                 one large object for each request in flight; reads are cold
  put-4k                   new objects of 4 KiB in one directory
  get-4k                   200 such objects, repeatedly
  complete                 CompleteMultipartUpload with --parts parts of 5 MiB
  list-small, list-large   uncached pages of 1,000 files from directories of 1,000 and of --keys

The last three run only on cfs-s3. Its ratios are to versitygw. Server CPU time and peak memory are
those of cfs-s3, or of versitygw and its mount together.`,
		Example: `  cfs-perf bench s3 --versitygw versitygw --keys 0`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchS3, &cfg, &cfg.Progress)
		},
	}
	fl := cmd.Flags()
	f.add(fl, 3)
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	fl.Lookup("runtime").Usage = "duration of each 4 KiB workload"
	fl.StringVar(&cfg.Versitygw, "versitygw", "", "path of versitygw (default: do not measure it)")
	fl.Var(&cfg.ObjectBytes, "object", "size of each large object")
	fl.IntVar(&cfg.Depth, "depth", 8, "requests in flight")
	fl.IntVar(&cfg.Keys, "keys", 1_000_000, "files in the large directory; 0 leaves the listings out")
	fl.IntVar(&cfg.Parts, "parts", 1000, "parts of the multipart upload")
	return cmd
}
