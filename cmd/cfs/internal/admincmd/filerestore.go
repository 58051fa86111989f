package admincmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/filebackup"
	"github.com/claudefs/claudefs/cmd/cfs/internal/pathlist"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

const settingsHelp = `

Directories that are created or overwritten get their missing volumes, quotas and grants, and at
their original path their snapshot schedules. Existing ones stay as they are. The command lists what
it did not restore.`

// settingsFlags are the flags that both kinds of restore share.
type settingsFlags struct{ none, schedules bool }

func (s *settingsFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.none, "no-settings", false, "restore only the files")
	cmd.Flags().BoolVar(&s.schedules, "schedules", false, "restore snapshot schedules at another path too")
	cmd.MarkFlagsMutuallyExclusive("no-settings", "schedules")
}

// printRestored prints the result of a restore, and what it did not restore.
func (r *adminRun) printRestored(result any, text string, report dirsettings.Report) error {
	if err := r.PrintLine(result, text); err != nil || r.JSON {
		return err
	}
	for _, line := range report.NotRestored {
		if err := cli.PrintLines(r.Stdout, "Not restored: "+line); err != nil {
			return err
		}
	}
	return nil
}

// restore returns "cfs backup restore".
func (f *fileBackupFlags) restore() (cmd *cobra.Command) {
	var to, filesFrom string
	var opt filebackup.RestoreOptions
	var settings settingsFlags
	var lost, changed bool
	cmd = f.jobCommand("restore REPOSITORY BACKUP {--to PATH | --lost}", "copy a backup into a cluster, or restore lost files", 0, func(r *adminRun, job *filebackup.Job) error {
		if cmd.Flags().Changed("files-from") {
			paths, err := readPathList(filesFrom, cmd.InOrStdin())
			if err != nil {
				return err
			}
			opt.Include = append(opt.Include, paths...)
		}
		if lost {
			return r.restoreLost(job, filebackup.LostOptions{Include: opt.Include, Changed: changed, NoLock: opt.NoLock})
		}
		dir, err := r.clusterPath(to)
		if err != nil {
			return err
		}
		opt.NoSettings, opt.Schedules = settings.none, settings.schedules
		result, err := job.Restore(r.ctx, r.args[1], dir, opt)
		if result == nil {
			return err
		}
		return errors.Join(err, r.printRestoredBackup(result))
	})
	cmd.Long = `Copy a backup into a new or empty directory of any cluster. BACKUP is an ID from "cfs backup list",
or "latest" if all backups are of one directory and cluster.

--include and --files-from select files and directories, by the paths that they had in the cluster,
or relative to the directory that was backed up. These are not patterns. The destination may then
have files, which stay unless you pass --overwrite. The list has one path on each line, or ends each
with NUL. Lines that start with # are comments, and a path in double quotes may contain escapes
such as \n and \xff.` + lostRestoreHelp + settingsHelp + pathHelp + repositoryHelp
	fl := cmd.Flags()
	fl.StringVar(&to, "to", "", "the `PATH` that takes the place of the directory that was backed up")
	fl.StringArrayVar(&opt.Include, "include", nil, "restore only the file or directory `PATH`; can be repeated")
	fl.StringVar(&filesFrom, "files-from", "", "restore only the paths listed in `FILE`, or - for standard input")
	fl.BoolVar(&opt.Overwrite, "overwrite", false, "restore into a directory that is not empty, and replace the files that differ")
	fl.BoolVar(&opt.NoLock, "no-lock", false, noLockHelp)
	fl.BoolVar(&lost, "lost", false, "restore the lost files at their own paths, and nothing else")
	fl.BoolVar(&changed, "changed", false, "with --lost, also restore files that have changed since the backup, and save their readable data")
	settings.add(cmd)
	cmd.PreRunE = func(*cobra.Command, []string) error {
		switch {
		case lost && (fl.Changed("to") || opt.Overwrite || settings.schedules):
			return cli.Usage("--lost", "it restores files at their own paths, and cannot be combined with --to, --overwrite or --schedules")
		case changed && !lost:
			return cli.Usage("--changed", "it requires --lost")
		case !lost && !fl.Changed("to"):
			return cli.Usage("--to", "required, unless you pass --lost")
		}
		return nil
	}
	return cmd
}

// readPathList refuses an empty list, which must not select the whole backup.
func readPathList(name string, in io.Reader) ([]string, error) {
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	paths, err := pathlist.Read(in)
	if err == nil && len(paths) == 0 {
		err = errors.New("the list has no paths")
	}
	if err != nil {
		return nil, cli.Usage("--files-from", "%v", err)
	}
	return paths, nil
}

// printRestoredBackup returns an error if a file that was asked for has not been restored.
func (r *adminRun) printRestoredBackup(result *filebackup.Restored) (err error) {
	b := result.Backup
	files := fmt.Sprintf("%s (%s)", units.Count(b.Files, "file"), units.Format(b.Bytes))
	if c := result.Copied; c != nil {
		files = fmt.Sprintf("%s (%s), %d unchanged", units.Count(c.Restored, "name"), units.Format(c.RestoredBytes), c.Unchanged)
		err = keptError(*c)
	}
	if result.Missing > 0 {
		err = errors.Join(err, cfs.Errorf("", cfs.NotFound, `backup %.8s lacks %s: try another from "cfs backup list"`, b.ID, units.Count(result.Missing, "included path")))
	}
	text := fmt.Sprintf("Restored backup %.8s from %s to %q: %s, %s, %s.", b.ID, b.Created.Format(time.RFC3339), result.Path,
		files, units.Count(result.Volumes, "volume"), units.Count(result.Schedules, "schedule"))
	if result.Grants > 0 {
		text += fmt.Sprintf(" With %s; the clients of a restored one need a new token.", units.Count(result.Grants, "grant"))
	}
	return errors.Join(r.printRestored(result, text, result.Report), err)
}
