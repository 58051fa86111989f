package main

import (
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/perf"
)

func benchECCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.ECConfig{WorkingSetBytes: 256 << 20}
	cmd := &cobra.Command{
		Use:   "ec",
		Short: "benchmark erasure coding of full 4+2 stripes on one goroutine",
		Long: `Encodes stripes and checksums all six shards, then reconstructs one and two data shards.
Each stripe starts outside the CPU caches. Rates count data bytes only.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchEC, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 5)
	fl := cmd.Flags()
	fl.Var(&cfg.WorkingSetBytes, "working-set", "amount of data to cycle through")
	fl.DurationVar(&f.runtime, "runtime", time.Second, "duration of each round")
	return cmd
}

func benchFileCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.FileConfig{FileBytes: 1 << 30}
	var settle time.Duration
	cmd := &cobra.Command{
		Use:   "file",
		Short: "benchmark file I/O on a mounted cluster, compared with fio on the underlying disk",
		Long: `Starts a temporary cluster of three nodes with two prewritten devices each under --dir,
mounts it and runs the workloads. Requires root. With --mount, it measures an existing
mount instead. Select workloads with --shape:

  write      sequential 1 MiB writes, with one fsync at the end
  read       sequential reads with cold caches
  degraded   the same reads with one node killed
  randread   random 4 KiB direct reads, queue depth 16
  slow       random 4 KiB direct reads, queue depth 1, with one node delayed by 200 ms
  syncwrite  random 4 KiB writes, each followed by fsync
  overwrite  random 4 KiB overwrites that add up to the file size; reports the space used
             once the devices are idle, and the read rate afterwards
  rebuild    loss of a device in a cluster with three devices per node; reports the idle
             rebuild rate, and the effect of a rate-limited rebuild on a writer`,
		Example: `  cfs-perf bench file
  cfs-perf bench file --shape write,read --file 256MiB --rounds 5
  cfs-perf bench file --mount /mnt/claudefs --disk /var/lib/cfs --server 10.0.0.1:9400`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Settle = perf.Duration(f.runtime), perf.Duration(settle)
			cfg.Rounds, cfg.Seed = f.rounds, f.seed
			err := cfg.Check()
			if err == nil && cfg.Mount != "" {
				err = checkMount(cfg.Mount)
			} else if err == nil {
				err = perf.CanMount()
			}
			if err != nil {
				return err
			}
			return measure(cmd, &f.out, perf.BenchFile, &cfg, &cfg.Progress)
		},
	}
	f.add(cmd.Flags(), 3)
	fl := cmd.Flags()
	fl.StringVar(&cfg.Cfs, "cfs", besideSelf("cfs"), "path of the cfs binary")
	fl.StringVar(&cfg.Dir, "dir", defaultDir(), "directory for the temporary cluster, on the disk to measure")
	fl.StringVar(&cfg.Mount, "mount", "", "measure this directory in an existing mount instead of starting a cluster")
	fl.StringVar(&cfg.Disk, "disk", "", "with --mount: directory for fio, on the disk that holds the devices (default: --dir)")
	fl.StringVar(&cfg.Server, "server", "", "with --mount: HOST:PORT of a server, required for the overwrite workload")
	fl.StringSliceVar(&cfg.Shapes, "shape", nil, "workloads to run: "+strings.Join(perf.ShapeNames(), ", ")+" (default: all that apply)")
	fl.Var(&cfg.FileBytes, "file", "size of each test file")
	fl.Var(&cfg.OverwriteBytes, "overwrite", "size of the file for the overwrite workload (0: same as --file)")
	fl.Var(&cfg.DeviceBytes, "device-size", "size of each device (0: as large as needed)")
	fl.DurationVar(&f.runtime, "runtime", 2*time.Second, "duration of each round of small operations")
	fl.DurationVar(&settle, "settle", 5*time.Minute, "maximum time to wait for the devices to become idle")
	return cmd
}

// checkMount refuses a directory that is in no mount of ours.
func checkMount(dir string) error {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_MNT_ID, &st)
	var mounts []mountinfo.Mount
	if err == nil {
		mounts, err = mountinfo.Read()
	}
	if err != nil {
		return cfs.E("--mount "+dir, cfs.KindOf(err), err)
	}
	for _, m := range mounts {
		if uint64(m.ID) == st.Mnt_id && m.IsClaudeFS() {
			return nil
		}
	}
	return cli.Usage("--mount", "%s is not in a ClaudeFS mount", dir)
}
