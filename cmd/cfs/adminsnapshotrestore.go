package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
	"github.com/claudefs/claudefs/internal/units"
)

// snapshotRestoreCommand returns "cfs admin snapshot restore".
func (f *adminFlags) snapshotRestoreCommand() *cobra.Command {
	var job treecopy.Job
	var to string
	const short = "copy a snapshot, or its file or directory SUBPATH, back by reference"
	cmd := f.pathCommand("restore PATH NAME [SUBPATH]", short, 0, func(r *adminRun, dir string) error {
		sub := "."
		if len(r.args) == 3 {
			sub = r.args[2]
		}
		if !filepath.IsLocal(sub) {
			return cli.Usage("SUBPATH", "invalid path %q: want a relative path inside PATH", sub)
		}
		s, err := r.Snapshot(r.ctx, dir, r.args[1])
		if err != nil {
			return err
		}
		job.From, job.To = path.Join(dir, cfs.SnapshotsDirName, s.Name, sub), path.Join(dir, sub)
		if to != "" {
			if job.To, err = r.clusterPath(to); err != nil {
				return err
			}
		}
		return r.restoreSnapshot(job)
	})
	cmd.Args = cobra.RangeArgs(2, 3)
	cmd.Long = short + `

By default only missing files are restored, and nothing is changed or deleted. To return a
directory to the exact state of the snapshot, pass --overwrite and --delete.` + pathHelp
	cmd.Flags().StringVar(&to, "to", "", "restore to this path instead of the original one")
	cmd.Flags().BoolVar(&job.Overwrite, "overwrite", false, "replace files that have changed since the snapshot")
	cmd.Flags().BoolVar(&job.Delete, "delete", false, "delete files that are not in the snapshot")
	return cmd
}

func (r *adminRun) restoreSnapshot(job treecopy.Job) error {
	connecting, cancel := context.WithTimeout(r.ctx, r.config.Timeout)
	defer cancel()
	c, err := client.New(connecting, client.Config{
		Servers: r.config.Servers, TLS: r.config.TLS, Network: r.config.Network,
		Name: "cfs admin snapshot restore", NoAtime: true, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	job.Progress = func(p treecopy.Result) {
		if r.progress.Due() {
			r.progress.Show("restored %s, %s", units.Count(p.Restored, "name"), units.Format(p.RestoredBytes))
		}
	}
	result, err := treecopy.Run(r.ctx, c, job)
	closing, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), clientcmd.CloseTimeout)
	defer cancel()
	if err := cmp.Or(err, c.Close(closing)); err != nil {
		return err
	}
	err = r.printLine(result, fmt.Sprintf("Restored %s (%s) to %q; %d unchanged, %d deleted.",
		units.Count(result.Restored, "name"), units.Format(result.RestoredBytes), job.To, result.Unchanged, result.Deleted))
	if err != nil || result.Kept == 0 {
		return err
	}
	remedy := "--overwrite to replace them"
	if job.Overwrite {
		remedy = "--delete to replace directories with files"
	}
	return cfs.Errorf("", cfs.Exists, "did not restore %s that changed after the snapshot, such as %q: pass %s, or --to for a separate copy",
		units.Count(result.Kept, "file"), result.KeptPaths[0], remedy)
}
