package main

import (
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/perf"
)

func benchSMBCommand() *cobra.Command {
	var f benchFlags
	cfg := perf.SMBConfig{FileBytes: 1 << 30}
	cmd := &cobra.Command{
		Use:   "smb",
		Short: "compare a Samba share with and without the VFS module",
		Long: `Each round starts a cluster under --dir. One user-space SMB 3 client then runs each workload
against a new smbd on a new mount, on a plain share and on one with the module. That needs root
and Samba's smbd.

  write          sequential 1 MiB writes, with one FLUSH at the end
  read           cold sequential 1 MiB reads
  clone          FSCTL_DUPLICATE_EXTENTS of that file and a FLUSH; live/byte is the space it adds
  create-first   the first create in a directory of --files files
  create-empty   up to 300 further creates, one at a time, in a directory that was empty
  create-large   the same in the large directory
  shared-empty   create-empty while a second mount creates up to 100 files a second there
  shared-large   the same in the large directory

The ratios of create-large and shared-large are to the empty directory on the same share. The
others are to the plain share.`,
		Example: `  cfs-perf bench smb --module bin/claudefs.so`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Runtime, cfg.Rounds, cfg.Seed = perf.Duration(f.runtime), f.rounds, f.seed
			return measure(cmd, &f.out, perf.BenchSMB, &cfg, &cfg.Progress)
		},
	}
	fl := cmd.Flags()
	f.add(fl, 5)
	f.addCluster(cmd, &cfg.Cfs, &cfg.Dir)
	fl.Lookup("runtime").Usage = "longest duration of each series of creates"
	fl.StringVar(&cfg.Module, "module", besideSelf("claudefs.so"), "path of the VFS module")
	fl.Var(&cfg.FileBytes, "file", "size of the test file")
	fl.IntVar(&cfg.Depth, "depth", 8, "reads or writes in flight")
	fl.IntVar(&cfg.Files, "files", 100_000, "number of files in the large directory")
	return cmd
}
