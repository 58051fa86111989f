package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

func benchMetaCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.MetaConfig{Load: loadBulk}
	cmd := &cobra.Command{
		Use:   "meta",
		Short: "benchmark the metadata service on three servers through the client library",
		Long: `Starts a temporary cluster of three servers under --dir and measures it through the client
library, without a mount. The baseline is a single log on the same disk. When run as root, it
also counts the servers' fdatasync calls. Select workloads with --shape:

  commit     no-op commands from 1, 8 and 64 sessions, sent directly to the leader
  create     durable creates from 1, 8 and 64 clients, each in its own directory
  stat       attribute reads from the client's cache
  namespace  a bulk-loaded namespace: start time, server memory, uncached lookups compared
             with an empty namespace (after the start, and after a warm-up of one lookup
             for every ten inodes), and the listing of a large directory
  failover   the leader is killed while 8 clients create files
  tls        the create workload with and without TLS`,
		Example: `  cfs-perf bench meta
  cfs-perf bench meta --shape create --rounds 10 --format benchfmt
  cfs-perf bench meta --shape namespace --inodes 10000000 --entries 1000000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchMeta, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 3)
	fl := cmd.Flags()
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	fl.StringSliceVar(&cfg.Shapes, "shape", nil, "workloads to run: "+strings.Join(perf.MetaShapeNames(), ", ")+" (default: all)")
	fl.IntVar(&cfg.Inodes, "inodes", 200_000, "number of inodes in the bulk-loaded namespace")
	fl.IntVar(&cfg.Entries, "entries", 100_000, "how many of those inodes are in the directory that is listed")
	return cmd
}

// loadBulk makes the voters' state.
func loadBulk(_ context.Context, b perf.BulkNamespace) error {
	if len(b.Dirs) != b.Voters {
		return cfs.Errorf("load a namespace", cfs.Usage, "got %d directories for %d voters", len(b.Dirs), b.Voters)
	}
	return raftmeta.BulkLoad(b.Dirs, b.ClusterID, fsm.BulkTree{
		Dirs: b.Files / perf.BulkDirFiles, PerDir: perf.BulkDirFiles, Listed: b.Listed,
		Dir: perf.BulkDir, File: perf.BulkFile, List: perf.BulkList,
	})
}
