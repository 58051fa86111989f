package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func benchWireCommand() *cobra.Command {
	var f benchFlags
	job := perf.WireJob{Op: perf.OpCall, Depth: 1}
	cmd := &cobra.Command{
		Use:   "wire",
		Short: "benchmark requests over one connection, compared with plain TCP",
		Long: `Runs client and server in this process with a handler that does no work, so only framing and
connection handling are measured. The baseline sends the same bytes over plain TCP, with one
connection per caller.`,
		Example: `  cfs-perf bench wire
  cfs-perf bench wire --op get --bs 4KiB --depth 16`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg := perf.WireConfig{Jobs: perf.DefaultWireJobs(), Runtime: perf.Duration(f.runtime), Rounds: f.rounds}
			if fl := cmd.Flags(); fl.Changed("op") || fl.Changed("bs") || fl.Changed("depth") {
				cfg.Jobs = []perf.WireJob{job}
			}
			return measure(cmd, &f.out, perf.BenchWire, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 5)
	fl := cmd.Flags()
	fl.StringVar(&job.Op, "op", job.Op, "call, put or get; without --op, --bs and --depth, a standard set of jobs runs")
	fl.Var(&job.BlockBytes, "bs", "payload size")
	fl.IntVar(&job.Depth, "depth", job.Depth, "number of callers that share the connection")
	fl.DurationVar(&f.runtime, "runtime", time.Second, "duration of each round")
	return cmd
}
