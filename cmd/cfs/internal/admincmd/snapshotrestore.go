package admincmd

import (
	"fmt"
	"log/slog"
	"path"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// snapshotRestoreCommand returns "cfs admin snapshot restore".
func (f *adminFlags) snapshotRestoreCommand() *cobra.Command {
	var job treecopy.Job
	var to string
	const short = "copy a snapshot, or its file or directory SUBPATH, back by reference"
	var cmd *cobra.Command
	cmd = f.pathCommand("restore PATH NAME [SUBPATH]", short, 0, func(r *adminRun, dir string) error {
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
		job.Root, job.Dir, job.Sub = s.Root, dir, path.Clean(sub)
		if cmd.Flags().Changed("to") { // An empty value must not mean the original place.
			_, last := path.Split(to)
			job.Into = last == "" || last == "." || last == ".."
			if job.To, err = r.clusterPath(to); err != nil {
				return err
			}
		}
		return r.restoreSnapshot(job)
	})
	cmd.Args = cobra.RangeArgs(2, 3)
	cmd.Long = short + `

By default only missing files are restored, and nothing is changed or deleted. To return a
directory to the exact state of the snapshot, pass --overwrite and --delete. Check their effect
with --dry-run first.

With --to DIR/, SUBPATH is restored into DIR under its own name. Without the slash, --to names the
copy itself, except that a file goes into an existing directory. Missing parents are created.` + pathHelp
	cmd.Flags().StringVar(&to, "to", "", "restore to this path; with a final slash, SUBPATH goes into it")
	cmd.Flags().BoolVar(&job.Overwrite, "overwrite", false, "replace files that have changed since the snapshot")
	cmd.Flags().BoolVar(&job.Delete, "delete", false, "delete files that are not in the snapshot")
	cmd.Flags().BoolVar(&job.DryRun, "dry-run", false, "list the changes without making them")
	return cmd
}

func (r *adminRun) restoreSnapshot(job treecopy.Job) error {
	job.ConnectTimeout = r.config.Timeout
	job.Progress = func(action treecopy.Action, name string, sofar *treecopy.Result) error {
		if job.DryRun && !r.JSON && action != treecopy.Skip {
			r.Progress.Clear()
			return cli.PrintLines(r.Stdout, fmt.Sprintf("%-7s %s", action, printable.Quote(name)))
		}
		if r.Progress.Due() {
			r.Progress.Show("%s to restore (%s), %d unchanged", units.Count(sofar.Restored, "name"), units.Format(sofar.RestoredBytes), sofar.Unchanged)
		}
		return nil
	}
	result, err := treecopy.Run(r.ctx, client.Config{
		Servers: r.config.Servers, TLS: r.config.TLS, Network: r.config.Network,
		Name: "cfs admin snapshot restore", NoAtime: true, Logger: slog.New(slog.DiscardHandler),
	}, job)
	if err != nil {
		return err
	}
	restored, did := "Restored", "did"
	if job.DryRun {
		restored, did = "Dry run: would restore", "would"
	}
	err = r.PrintLine(result, fmt.Sprintf("%s %s (%s) to %q; %d unchanged, %d deleted.",
		restored, units.Count(result.Restored, "name"), units.Format(result.RestoredBytes), result.Path, result.Unchanged, result.Deleted))
	if err != nil || result.Kept == 0 {
		return err
	}
	// The remedy names no flag that discards data, because users follow it without checking.
	return cfs.Errorf("", cfs.Exists, "%s not restore %s because the destination has changed, such as %q: rename what is there, or restore to a new path with --to",
		did, units.Count(result.Kept, "file"), result.KeptPaths[0])
}
