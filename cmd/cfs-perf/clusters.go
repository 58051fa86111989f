package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func benchRaftCommand() *cobra.Command {
	var f benchFlags
	var cfg perf.MetaConfig
	cmd := &cobra.Command{
		Use:   "raft",
		Short: "benchmark Raft commits on three servers, compared with a single log on the same disk",
		Long: `Commits no-op commands from 1, 8 and 64 sessions that call the leader directly, without
the client library. Reports the share of the time that each stage of a commit takes.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds = perf.Duration(f.runtime), f.rounds
			return measure(cmd, &f.out, perf.BenchRaft, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 3)
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	return cmd
}

func benchFuseCommand() *cobra.Command {
	var f benchFlags
	var cfg perf.FuseConfig
	cmd := &cobra.Command{
		Use:   "fuse",
		Short: "benchmark FUSE requests over each transport",
		Long: `Starts a small cluster and mounts it twice, over /dev/fuse and over io_uring, with the
kernel's caches disabled. Measures requests that the mounts serve from memory. Requires root.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds = perf.Duration(f.runtime), f.rounds
			return measure(cmd, &f.out, perf.BenchFuse, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 5)
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	return cmd
}

// addCluster adds those of a bench that starts servers.
func (f *benchFlags) addCluster(cmd *cobra.Command, program, dir *string) {
	fl := cmd.Flags()
	fl.StringVar(program, "cfs", besideSelf("cfs"), "path of the cfs binary")
	fl.StringVar(dir, "dir", defaultDir(), "directory for the temporary cluster, on the disk to measure")
	fl.DurationVar(&f.runtime, "runtime", 2*time.Second, "duration of each round")
}
