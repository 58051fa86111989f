package admincmd

import (
	"errors"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/treecopy"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

// snapshotRestoreCommand returns "cfs admin snapshot restore".
func (f *adminFlags) snapshotRestoreCommand() *cobra.Command {
	var job treecopy.Job
	var to string
	var checkAccess bool
	var settings settingsFlags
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
			if checkAccess && job.Sub == "." {
				return cli.Usage("--check-access", "with --to, it needs a SUBPATH")
			}
		}
		if job.To == "" || checkAccess {
			if err := r.checkDestination(s, &job); err != nil {
				return err
			}
		}
		return r.restoreSnapshot(job, settings)
	})
	cmd.Args = cobra.RangeArgs(2, 3)
	cmd.Long = short + `

By default only missing files are restored, and nothing is changed or deleted. To return a
directory to the exact state of the snapshot, pass --overwrite and --delete. Check their effect
with --dry-run first.

With --to DIR/, SUBPATH is restored into DIR under its own name. Without the slash, --to names the
copy itself, except that a file goes into an existing directory. Missing parents are created.` + settingsHelp + pathHelp
	settings.add(cmd)
	cmd.Flags().StringVar(&to, "to", "", "restore to this path; with a final slash, SUBPATH goes into it")
	cmd.Flags().BoolVar(&checkAccess, "check-access", false, "with --to, skip files that more users could reach there")
	cmd.Flags().BoolVar(&job.Overwrite, "overwrite", false, "replace files that have changed since the snapshot")
	cmd.Flags().BoolVar(&job.Delete, "delete", false, "delete files that are not in the snapshot")
	cmd.Flags().BoolVar(&job.DryRun, "dry-run", false, "list the changes without making them")
	return cmd
}

// checkDestination keeps a job from restoring files to paths that are open to more users.
// Another user's directory may have taken the name of a parent. It either refuses the job, or makes
// the job check each existing directory that it adds a name to.
func (r *adminRun) checkDestination(s *admin.Snapshot, job *treecopy.Job) error {
	top, remedy := job.To, "choose another place, or omit --check-access"
	if top == "" {
		top, remedy = path.Join(job.Dir, job.Sub), "choose the place with --to"
	} else if job.Into {
		top = path.Join(top, path.Base(job.Sub))
	}
	check := func(target string) error {
		rel, err := filepath.Rel(top, target)
		if err != nil {
			return err
		}
		err = r.CheckRestore(r.ctx, s, path.Join(job.Sub, rel), target, job.Overwrite)
		if errors.Is(err, cfs.Denied) {
			return cfs.Errorf("", cfs.Denied, "%v: %s", err, remedy)
		}
		return err
	}
	if job.Overwrite { // The directories of the copy get their permissions from the snapshot.
		if job.Sub == "." {
			return nil
		}
		return check(top)
	}
	if _, err := r.Lookup(r.ctx, top); err != nil {
		// The whole copy is new. If the error has another cause, the check returns it.
		return check(top)
	}
	job.CheckDir = check
	return nil
}

// RestoredSnapshot is the result of "cfs admin snapshot restore".
type RestoredSnapshot struct {
	treecopy.Result
	dirsettings.Report
}

func (r *adminRun) restoreSnapshot(job treecopy.Job, flags settingsFlags) error {
	var settings *dirsettings.SnapshotCopy
	if !flags.none {
		var err error
		if settings, err = dirsettings.NewSnapshotCopy(r.ctx, r.Client, job.Dir); err != nil {
			return err
		}
		job.Visit = settings.Visit
	}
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
	var failed []string
	job.Failed = func(err error) { failed = append(failed, err.Error()) }
	result, copyErr := treecopy.Run(r.ctx, client.Config{
		Servers: r.config.Servers, TLS: r.config.TLS, Network: r.config.Network,
		Name: "cfs admin snapshot restore", NoAtime: true, Housekeeping: true, Logger: slog.New(slog.DiscardHandler),
	}, job)
	if copyErr != nil && result.Failed == 0 {
		return copyErr
	}
	report := dirsettings.Report{NotRestored: []string{}}
	var settingsErr error
	if settings != nil && result.LacksDirs {
		failed = append(failed, dirsettings.SkippedLine)
	} else if settings != nil {
		report, settingsErr = settings.Restore(r.ctx, r.Client, dirsettings.Target{
			Schedules: flags.schedules || result.Path == path.Join(job.Dir, job.Sub), DryRun: job.DryRun,
			Progress: func(text string) { r.Progress.Show("%s", text) },
		})
	}
	report.NotRestored = append(report.NotRestored, failed...)
	for _, name := range result.LeftOut {
		report.NotRestored = append(report.NotRestored, treecopy.LeftOutLine(name))
	}
	restored := "Restored"
	if job.DryRun {
		restored = "Dry run: would restore"
	}
	text := fmt.Sprintf("%s %s (%s) to %q; %d unchanged, %d deleted.",
		restored, units.Count(result.Restored, "name"), units.Format(result.RestoredBytes), result.Path, result.Unchanged, result.Deleted)
	if report.Volumes+report.Schedules > 0 {
		text += fmt.Sprintf(" With %s and %s.", units.Count(report.Volumes, "volume"), units.Count(report.Schedules, "schedule"))
	}
	if err := r.printRestored(RestoredSnapshot{result, report}, text, report); err != nil {
		return err
	}
	return errors.Join(copyErr, settingsErr, keptError(result))
}

// keptError returns an error if a copy has left changed files alone. The remedy names no flag
// that discards data, because users follow it without checking.
func keptError(result treecopy.Result) error {
	if result.Kept == 0 {
		return nil
	}
	did := "did"
	if result.DryRun {
		did = "would"
	}
	return cfs.Errorf("", cfs.Exists, "%s not restore %s because the destination has changed, such as %q: rename what is there, or restore to a new path with --to",
		did, units.Count(result.Kept, "file"), result.KeptPaths[0])
}
