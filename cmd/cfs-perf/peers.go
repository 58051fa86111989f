package main

import (
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

// What --quick makes of the defaults: a first look that takes a minute, not a figure to quote.
const (
	quickFile    = 64 << 20
	quickFiles   = 200
	quickRuntime = time.Second
	quickRounds  = 1
	quickScale   = 0.05
)

const peersHelp = `Runs the same workloads in each directory, interleaved, and prints one column per directory.
--job selects them by these names:

  large          one large file: write it in 1 MiB blocks, and read it cold, in order and at
                 random (4 KiB: buffered with pread, and direct with fio at queue depth 16)
  names          small files on one thread: create, stat, rename, unlink, and stat older names;
                 create also on 8 threads, with and without a 4 KiB write and fsync
  tree           a source tree: unpack, list (find), search (grep -r, cold), compare (diff -r),
                 git clone, go build with an empty cache, and remove
  warm           grep -r right after untar and after git clone; repeated diff -r, git status,
                 and make with nothing to do
  random-writes  4 KiB writes to a new large file: each with fsync, and direct at queue depth 16

With --second, a file system also runs these jobs, and all data is verified. Repeat --second for
each further mount: ior-easy, ior-hard and mdtest-hard use all mounts, and the others two.

  images, samples     ingest 110 kB or 4 kB files, and read them shuffled on the other mount
  checkpoint          write four large files, and load them with mmap on the other mount
  ior-easy, ior-hard  interleave 1 MiB or 47,008-byte records in one file, and read it
  mdtest-hard         create, read and remove small files in one directory
  log, log-watched    append lines, alone or while the other mount has the file open

These run only if --job names them:

  rm-old, rm-fresh    rm -rf on the other mount, 8 files in each directory, after 15 s or 1.5 s
  rm-wide             rm-old with 100 files in each directory
  lookups             stat each file once on the other mount, shuffled, on one thread
  fsync-1, fsync-8    append 4 KiB and fsync, on one or eight threads with a file each
  cp                  cp -a of 110 kB files within one mount

A workload starts when the machine is idle, and repeats for --min-time. The time of a write
includes a final sync. If servers run on this machine, compare them with --drop-caches: without
it, their page cache can serve a cold read. --json also has the bytes that the disks moved.

The tree is the Go source tree unless --tree is given. Workloads that need a missing tool (fio,
git, go, make) are skipped, and a workload that fails has no result. The output notes both.`

func peersCommand() *cobra.Command {
	var f benchFlags
	var record recordFlags
	var second []string
	cfg := perf.PeersConfig{FileBytes: 1 << 30}
	cmd := &cobra.Command{
		Use:   "peers [NAME=]DIR...",
		Short: "compare mounted file systems on the same workloads",
		Long:  peersHelp,
		Example: `  cfs-perf peers /var/tmp /mnt/claudefs
  cfs-perf peers --quick --json cfs=/mnt/claudefs gluster=/mnt/gluster
  cfs-perf peers --tree ~/src/linux.tar cfs=/mnt/claudefs nfs=/home
  cfs-perf peers --job all cfs=/mnt/a --second cfs=/mnt/b
  cfs-perf peers --job ior-hard,mdtest-hard cfs=/mnt/1 --second=cfs=/mnt/{2..8}`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, arg := range slices.Concat(args, second) {
				p, err := perf.ParsePeer(arg)
				if err != nil {
					return err
				}
				cfg.Peers = append(cfg.Peers, p)
			}
			cfg.Peers, cfg.SecondMounts = cfg.Peers[:len(args)], cfg.Peers[len(args):]
			if cfg.Quick {
				hurry(cmd, &f, &cfg)
			}
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			f.out.text = func(w io.Writer, rep *perf.Report) error { return printReport(w, rep, rep.Beside()) }
			return measure(cmd, &f.out, record.benchPeers, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 3)
	fl := cmd.Flags()
	record.add(fl)
	fl.BoolVar(&cfg.Quick, "quick", false, "quick run: small files, fewer entries, one round, no repetitions or waits, and part of the Go source tree")
	fl.StringVar(&cfg.Tree, "tree", "", "directory, git repository or archive to use instead of the Go source tree")
	fl.StringVar(&cfg.Scratch, "scratch", defaultDir(), "local directory for the temporary archive and repository")
	fl.Var(&cfg.FileBytes, "file", "size of the large file")
	fl.IntVar(&cfg.Files, "files", 1000, "number of small files per thread")
	fl.DurationVar(&f.runtime, "runtime", 5*time.Second, "duration of each round of random operations")
	fl.StringArrayVar(&second, "second", nil, "NAME=DIR: the directory NAME on another mount, for the jobs (repeat for each mount)")
	fl.StringSliceVar(&cfg.Jobs, "job", nil, `run only these workloads or jobs; "all" selects the default jobs of --second`)
	fl.Float64Var(&cfg.JobScale, "job-scale", 1, "factor for the number of files, records or lines in a job")
	fl.DurationVar((*time.Duration)(&cfg.MinTime), "min-time", 3*time.Second, "repeat each workload for this long in a round; 0 runs it once")
	fl.DurationVar((*time.Duration)(&cfg.Settle), "settle", 10*time.Second, "longest wait for an idle machine before each workload; 0 does not wait")
	fl.BoolVar(&cfg.DropCaches, "drop-caches", false, "drop all caches of this machine before each cold read, and sync all its file systems after each write (as root)")
	return cmd
}

// hurry shortens what the command line does not say.
func hurry(cmd *cobra.Command, f *benchFlags, cfg *perf.PeersConfig) {
	fl := cmd.Flags()
	if !fl.Changed("file") {
		cfg.FileBytes = quickFile
	}
	if !fl.Changed("files") {
		cfg.Files = quickFiles
	}
	if !fl.Changed("runtime") {
		f.runtime = quickRuntime
	}
	if !fl.Changed("job-scale") {
		cfg.JobScale = quickScale
	}
	if !fl.Changed("min-time") {
		cfg.MinTime = 0
	}
	if !fl.Changed("settle") {
		cfg.Settle = 0
	}
	if !fl.Changed("rounds") {
		f.rounds = quickRounds
	}
}
