package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/ceiling"
	"github.com/claudefs/claudefs/perf"
)

const ceilingNodeName = "ceiling-node"

func benchCeilingCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.CeilingConfig{FileBytes: 2 << 30, NodeCommand: ceilingNodeArgv()}
	cmd := &cobra.Command{
		Use:   "ceiling",
		Short: "compare a mount and the SDK with the highest rates that this machine allows",
		Long: `The ceiling is a cluster of three processes that does only the unavoidable work: loopback
TCP, one CRC32C pass and direct I/O on prewritten files. Each round measures it, starts a
new ClaudeFS cluster under --dir, and runs each workload on a new mount and a new SDK
client. The mount requires root and fio. Select workloads with --shape:

  write       sequential 1 MiB writes, with one fsync at the end (mount and SDK)
  read        cold sequential 1 MiB reads (mount and SDK)
  directread  the same with O_DIRECT
  randread1   cold random 4 KiB direct reads, queue depth 1
  randread16  the same at queue depth 16 (mount and SDK)
  threads16   the same from 16 threads, each at depth 1
  randread64  the same from one thread at queue depth 64
  syncwrite   random 4 KiB writes, each followed by fsync

Reports the ratio to the ceiling, the CPU time of the application, the client and the
servers, the requests per operation, and the wire bytes per byte read.`,
		Example: `  cfs-perf bench ceiling --tls on
  cfs-perf bench ceiling --shape randread1 --engine mount --file 512MiB --rounds 1 --flames .`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchCeiling, &cfg, &cfg.Progress)
		},
	}
	fl := cmd.Flags()
	f.add(fl, 3)
	fl.StringVar(&cfg.Cfs, "cfs", besideSelf("cfs"), "path of the cfs binary")
	fl.StringVar(&cfg.Dir, "dir", defaultDir(), "directory for the temporary clusters, on the disk to measure")
	fl.StringSliceVar(&cfg.Shapes, "shape", nil, "workloads to run (default: all)")
	fl.StringSliceVar(&cfg.Engines, "engine", nil, "clients to measure: mount, sdk, or ceiling for the ceiling alone (default: all)")
	fl.Var((*cli.OnOff)(&cfg.TLS), "tls", "encrypt all connections, including those of the ceiling")
	fl.Var(&cfg.FileBytes, "file", "size of the test file")
	fl.DurationVar(&f.runtime, "runtime", 3*time.Second, "duration of each 4 KiB workload")
	fl.StringVar(&cfg.FlameDir, "flames", "", "write a CPU flame graph of the client and the servers for each workload to this directory")
	return cmd
}

// ceilingNodeCommand runs one node of the ceiling, as a child of bench ceiling or the gate.
func ceilingNodeCommand() *cobra.Command {
	return &cobra.Command{
		Use:    ceilingNodeName,
		Short:  "run one node for bench ceiling",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return ceiling.Serve(cmd.Context(), cmd.InOrStdin(), cmd.OutOrStdout())
		},
	}
}

// ceilingNodeArgv returns the command line that runs ceilingNodeCommand.
func ceilingNodeArgv() []string { return []string{"/proc/self/exe", ceilingNodeName} }
