package main

import (
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/perf"
)

// benchFlags are what the benches share.
type benchFlags struct {
	out     output
	device  string
	size    units.Bytes
	force   bool
	runtime time.Duration
	rounds  int
	seed    uint64
}

// add adds the flags of all benches; rounds is the default.
func (f *benchFlags) add(fl *pflag.FlagSet, rounds int) {
	f.out.add(fl)
	f.out.addProfile(fl)
	fl.IntVar(&f.rounds, "rounds", rounds, "number of interleaved rounds; the median is reported")
	fl.Uint64Var(&f.seed, "seed", 1, "random seed")
}

// addDevice adds those of a bench on a file or block device.
func (f *benchFlags) addDevice(cmd *cobra.Command, size units.Bytes, runtime time.Duration) {
	fl := cmd.Flags()
	f.size = size
	fl.StringVar(&f.device, "device", "", "block device or file to test; a missing file is created, prewritten and removed afterwards")
	fl.Var(&f.size, "size", "maximum amount of the device to use")
	fl.BoolVar(&f.force, "force", false, "allow writing to an existing device or file, which destroys its contents")
	fl.DurationVar(&f.runtime, "runtime", runtime, "duration of each round")
	// It fails only for a name that is not a flag.
	_ = cmd.MarkFlagRequired("device")
}

func (f *benchFlags) disk() perf.DiskConfig {
	return perf.DiskConfig{Path: f.device, SizeBytes: int64(f.size), Force: f.force}
}

func benchCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "bench", Short: "benchmark one component"}
	cmd.AddCommand(benchIOCommand(), benchLogCommand(), benchOpenCommand(), benchCleanCommand(), benchECCommand(), benchWireCommand(), benchRaftCommand(), benchFuseCommand(),
		benchFileCommand(), benchMetaCommand(), benchCeilingCommand(), benchNFSCommand(), benchS3Command(), benchReplicationCommand(),
		benchIndexCommand(), benchSMBCommand(), benchDatasetCommand())
	return cmd
}

func benchIOCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.IOConfig{BlockBytes: 4 << 10}
	cmd := &cobra.Command{
		Use:   "io",
		Short: "compare the I/O engines and fio on the same job",
		Example: `  cfs-perf bench io --device /var/tmp/perf.dat --depth 1,32,128
  cfs-perf bench io --device /dev/nvme1n1 --rw write --bs 1MiB --depth 8 --force --format benchfmt | benchstat -col /engine -`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Disk, cfg.Runtime, cfg.Rounds, cfg.Seed = f.disk(), perf.Duration(f.runtime), f.rounds, f.seed
			if len(cfg.Engines) == 0 {
				cfg.Engines = perf.DefaultEngines()
			}
			return measure(cmd, &f.out, perf.BenchIO, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 5)
	f.addDevice(cmd, 1<<30, 2*time.Second)
	fl := cmd.Flags()
	fl.StringSliceVar(&cfg.Engines, "engine", nil, "engines to test: "+strings.Join(perf.EngineNames(), ", ")+" (default: all available)")
	fl.StringVar(&cfg.RW, "rw", perf.RandRead, "read, write, randread or randwrite")
	fl.Var(&cfg.BlockBytes, "bs", "size of each operation")
	fl.IntSliceVar(&cfg.Depths, "depth", []int{32}, "queue depths to test")
	fl.BoolVar(&cfg.Sync, "sync", false, "make each write durable before it completes (O_DSYNC)")
	return cmd
}

func benchLogCommand() *cobra.Command {
	var f benchFlags
	var bs, segment units.Bytes = 256 << 10, 0
	var depths []int
	cmd := &cobra.Command{
		Use:   "log",
		Short: "benchmark puts and gets on a device's log, compared with fio",
		Long: `Measures durable puts and random gets on a log in the first half of the device. For
comparison, fio runs direct (not durable) writes and random reads on the second half.

It then measures 4 KiB puts from 1 and from 16 goroutines; their ratio shows the gain from
group commit. Writes and flushes are counted both by the log and by the kernel.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg := perf.LogConfig{Disk: f.disk(), SegmentBytes: segment, Runtime: perf.Duration(f.runtime), Rounds: f.rounds, Seed: f.seed}
			for _, op := range []string{perf.OpPut, perf.OpGet} {
				for _, depth := range depths {
					cfg.Jobs = append(cfg.Jobs, perf.LogJob{Op: op, BlockBytes: bs, Depth: depth, Fio: true})
				}
			}
			for _, depth := range []int{1, 16} {
				cfg.Jobs = append(cfg.Jobs, perf.LogJob{Op: perf.OpPut, BlockBytes: 4 << 10, Depth: depth})
			}
			return measure(cmd, &f.out, perf.BenchLog, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 5)
	f.addDevice(cmd, 4<<30, 2*time.Second)
	fl := cmd.Flags()
	fl.Var(&bs, "bs", "size of each record")
	fl.IntSliceVar(&depths, "depth", []int{8}, "numbers of concurrent goroutines to test")
	fl.Var(&segment, "segment-size", "segment size (0: the log's default)")
	return cmd
}

func benchOpenCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.OpenConfig{RecordBytes: 4 << 10}
	cmd := &cobra.Command{
		Use:   "open",
		Short: "measure the time to open a log with many records",
		Long: `Fills a log and measures the time to open it. With --unclean, it also measures recovery
after the writer is killed under load. Fails if an acknowledged record is lost.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Disk = perf.DiskConfig{Path: f.device, Force: f.force}
			cfg.Rounds, cfg.Seed, cfg.Kill = f.rounds, f.seed, fillAndDie
			return measure(cmd, &f.out, perf.BenchOpen, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 3)
	fl := cmd.Flags()
	fl.StringVar(&f.device, "device", "", "block device or file to test; a missing file is created and removed afterwards")
	fl.BoolVar(&f.force, "force", false, "allow writing to an existing device or file, which destroys its contents")
	fl.Uint64Var(&cfg.Records, "records", 1_000_000, "records")
	fl.Var(&cfg.RecordBytes, "bs", "size of each record")
	fl.Var(&cfg.SegmentBytes, "segment-size", "segment size (0: the log's default)")
	fl.BoolVar(&cfg.Unclean, "unclean", false, "also measure recovery after the writer is killed")
	// It fails only for a name that is not a flag.
	_ = cmd.MarkFlagRequired("device")
	return cmd
}

func benchCleanCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.CleanConfig{SegmentBytes: 1 << 20, RecordBytes: 4 << 10}
	cmd := &cobra.Command{
		Use:   "clean",
		Short: "measure the cleaner's write amplification",
		Long: `Fills a log, overwrites records until the cleaner reaches a steady state, and then counts
the bytes written to the device per byte put. Nothing is timed, so the device is in memory
by default.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Disk = perf.DiskConfig{Path: f.device, Force: f.force}
			cfg.Rounds, cfg.Seed = f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchClean, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 3)
	fl := cmd.Flags()
	fl.StringVar(&f.device, "device", "", "block device or file to test; a missing file is created and removed afterwards (default: memory)")
	fl.BoolVar(&f.force, "force", false, "allow writing to an existing device or file, which destroys its contents")
	fl.StringSliceVar(&cfg.Skews, "skew", []string{perf.SkewUniform, perf.SkewHot}, "overwrite patterns: "+perf.SkewNames())
	fl.IntVar(&cfg.Segments, "segments", 200, "number of segments on the device")
	fl.Var(&cfg.SegmentBytes, "segment-size", "segment size")
	fl.Var(&cfg.RecordBytes, "bs", "size of each record")
	fl.Float64Var(&cfg.Live, "live", 0.8, "fraction of the segments, excluding the reserve, that holds live records")
	fl.Float64Var(&cfg.Warmup, "warmup", 2, "amount to overwrite before the first round, in multiples of the device size")
	return cmd
}
