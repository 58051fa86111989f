package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func fioCommand() *cobra.Command {
	var f benchFlags
	var cfg perf.FioConfig
	f.size = 1 << 30
	f.out.text = printFio
	cmd := &cobra.Command{
		Use:   "fio [JOBFILE]",
		Short: "run fio on a mount or disk, optionally compared with another directory",
		Long: `Runs fio in a new subdirectory of --dir, or on --device, and prints the median of the rounds.
Without a job file it runs built-in jobs: sequential writes and reads, small random I/O and
small durable writes.

With --beside, the same jobs also run in that directory, interleaved, and it is the baseline
for the ratios. Use a local directory to see what the disk delivers without ClaudeFS.
` + fioCPUNote,
		Example: `  cfs-perf fio --dir /mnt/claudefs --beside /var/tmp
  cfs-perf fio mine.fio --dir /mnt/claudefs --beside /var/tmp --json
  cfs-perf fio --device /dev/nvme1n1 --read-only`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				cfg.JobFile = args[0]
			}
			cfg.Disk, cfg.Runtime, cfg.Rounds, cfg.Seed = f.disk(), f.runtime, f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchFio, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 3)
	fl := cmd.Flags()
	fl.StringVar(&cfg.Dir, "dir", "", "directory to test; the files are removed afterwards")
	fl.StringVar(&f.device, "device", "", "block device or file to test instead of --dir")
	fl.StringVar(&cfg.Beside, "beside", "", "baseline directory to test in the same run, such as one on a local file system")
	fl.Var(&f.size, "size", "built-in jobs: maximum amount of space to use")
	fl.BoolVar(&f.force, "force", false, "allow writing to an existing device or file, which destroys its contents")
	fl.DurationVar(&f.runtime, "runtime", time.Second, "built-in jobs: duration of each job in a round")
	fl.BoolVar(&cfg.ReadOnly, "read-only", false, "do not write: run only the built-in read jobs, or with --device a job file that only reads")
	return cmd
}
