package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/internal/mountctl"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
)

const lossesHelp = `Lists the changes that a mount has lost in an outage or a crash, their recovery copies, and the jobs
that it has stopped. A stopped job gets EIO for every change on that mount, until it ends or
"cfs losses clear" frees it. If it ends before it has seen an error, its user is stopped instead.

MOUNT is any directory in a mount. The default is every mount on this machine. Root sees all losses,
a user sees their own, and a process in a container sees those of that container.`

const clearHelp = `Frees your stopped jobs, from any login, and lets their lost files be synced, renamed and linked again.
Root frees all jobs, and a process in a container frees that container. There, and on a mount with
idmap, the stop that an earlier job has left ends only in the volume that contains MOUNT.

This brings no data back. First check the files that "cfs losses" lists, because a freed job can
publish them or remove its inputs. A file that lost data before any was synced stays unreadable
until you empty or remove it, and the command names it.

MOUNT is any directory in a mount. The default is every mount on this machine. The exit status is 0
if nothing was stopped, too.`

// mountLosses is one mount in the result of "cfs losses".
type mountLosses struct {
	Mount       string       `json:"mount"`
	StoppedJobs []stoppedJob `json:"stopped_jobs"`
	LostFiles   []lostFile   `json:"lost_files"`
	// MoreInLog is set if the mount's log names further lost files.
	MoreInLog bool `json:"more_in_log"`
}

type stoppedJob struct {
	Job       string    `json:"job"` // empty if it is unknown
	Kind      string    `json:"kind"`
	UID       *uint32   `json:"uid"` // null if it is unknown
	Since     time.Time `json:"since"`
	Processes int       `json:"processes"`
	PIDs      []uint32  `json:"pids"` // the first few
	// PassedOn is set if the job has ended, and its user is stopped instead.
	PassedOn bool `json:"passed_on"`

	description string
	onlyVolumes bool
}

type lostFile struct {
	Path         string `json:"path"`
	RecoveryFile string `json:"recovery_file"`  // empty if there is none
	Refused      bool   `json:"refused"`        // its fsync, rename and link fail
	Incomplete   bool   `json:"incomplete"`     // its reads and writes fail too
	OnlyIfMapped bool   `json:"only_if_mapped"` // it has lost nothing unless a program had mapped it
}

// clearedLosses is one mount in the result of "cfs losses clear".
type clearedLosses struct {
	Mount      string `json:"mount"`
	FreedJobs  int    `json:"freed_jobs"`
	FreedFiles int    `json:"freed_files"`
	// Unreadable are the files that stay refused until they are emptied or removed.
	Unreadable []string `json:"unreadable_files"`
}

// jobKinds has the name of each kind in JSON, and the words for a job without a name.
var jobKinds = map[loss.JobKind]struct{ name, unnamed string }{
	loss.UserJob:          {"processes", "a job"},
	loss.WholeGroup:       {"control-group", "a control group"},
	loss.HiddenCallers:    {"hidden-callers", "the callers without a visible process"},
	loss.RunningProcesses: {"unknown-writer", "all processes that were running"},
}

// newLossesCmd returns "cfs losses".
func newLossesCmd() *cobra.Command {
	var asJSON, ownJob bool
	list := &cobra.Command{
		Use: "losses [MOUNT]", Short: "list a mount's lost files and the jobs that it has stopped", Long: lossesHelp, Args: cobra.MaximumNArgs(1),
		Example: "  cfs losses /mnt/cfs",
		RunE: func(cmd *cobra.Command, args []string) error {
			return onLossMounts(cli.NewOutput(cmd, asJSON), args, listLosses, mountLosses.print)
		},
	}
	clear := &cobra.Command{
		Use: "clear [MOUNT]", Short: "free your stopped jobs", Long: clearHelp, Args: cobra.MaximumNArgs(1),
		Example: "  cfs losses clear /mnt/cfs",
		RunE: func(cmd *cobra.Command, args []string) error {
			action := mountctl.ClearLosses
			if ownJob {
				action = mountctl.ClearJob
			}
			return onLossMounts(cli.NewOutput(cmd, asJSON), args, func(dir *os.File, m mountinfo.Mount) (clearedLosses, error) {
				return clearLosses(dir, m, action)
			}, clearedLosses.print)
		},
	}
	clear.Flags().BoolVar(&ownJob, "this-job", false, "free only the job in which this command runs, also from the stops that earlier jobs have left")
	for _, cmd := range []*cobra.Command{list, clear} {
		cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as JSON")
	}
	list.AddCommand(clear)
	return list
}

// onLossMounts calls do for the mount in args, or for all, and prints the results. An error of one
// mount does not keep it from the others.
func onLossMounts[T any](out cli.Output, args []string, do func(*os.File, mountinfo.Mount) (T, error), print func(T, io.Writer) error) error {
	dirs := args
	if len(args) == 0 {
		var err error
		if dirs, err = writableMounts(); err != nil {
			return err
		}
	}
	results := []T{}
	var failures error
	for _, name := range dirs {
		result, err := onLossMount(name, do)
		// Such a mount holds no losses of this user, or stops no jobs. That matters only if it was named.
		isNotOurs := errors.Is(err, os.ErrPermission) || errors.Is(err, cfs.Unsupported)
		switch {
		case err == nil:
			results = append(results, result)
		case len(args) > 0 || !isNotOurs:
			failures = errors.Join(failures, err)
		}
	}
	if len(results) == 0 && failures != nil {
		return failures
	}
	return errors.Join(failures, out.Print(struct {
		Mounts []T `json:"mounts"`
	}{results}, func(w io.Writer) (err error) {
		if len(results) == 0 {
			return cli.PrintLines(w, "No ClaudeFS mount on this machine has losses to show.")
		}
		for _, result := range results {
			err = cmp.Or(err, print(result, w))
		}
		return err
	}))
}

func onLossMount[T any](name string, do func(*os.File, mountinfo.Mount) (T, error)) (result T, err error) {
	if _, err := os.Stat(name); err != nil {
		return result, err
	}
	dir, err := openMountDir(name)
	if err != nil {
		return result, err
	}
	defer dir.Close()
	resolved, err := os.Readlink(fmt.Sprint("/proc/self/fd/", dir.Fd()))
	if err != nil {
		return result, err
	}
	m, _, _, err := mountinfo.Containing(resolved)
	if err != nil {
		return result, err
	}
	switch result, err = do(dir, m); {
	case errors.Is(err, syscall.ENOTTY):
		return result, cfs.Errorf("", cfs.Unsupported, "the daemon of %q is too old to stop jobs after a loss: upgrade it", m.Point)
	case err != nil:
		return result, fmt.Errorf("ask %q for its losses: %w", m.Point, err)
	}
	return result, nil
}

// writableMounts returns the mount points of ClaudeFS that can be changed, apart from those that
// show a part of another.
func writableMounts() (points []string, err error) {
	mounts, err := mountinfo.Read()
	// A bind mount of a part comes after the mount of the whole, and shows fewer paths.
	slices.SortStableFunc(mounts, func(a, b mountinfo.Mount) int { return cmp.Compare(len(a.Root), len(b.Root)) })
	roots := map[string][]string{}
	for _, m := range mounts {
		contains := func(root string) bool { return strings.HasPrefix(m.Root+"/", strings.TrimSuffix(root, "/")+"/") }
		if m.IsClaudeFS() && !m.ReadOnly && !slices.ContainsFunc(roots[m.Dev], contains) {
			roots[m.Dev] = append(roots[m.Dev], m.Root)
			points = append(points, m.Point)
		}
	}
	return points, err
}

func listLosses(dir *os.File, m mountinfo.Mount) (mountLosses, error) {
	jobs, err := mountctl.Losses(dir, mountctl.ListStoppedJobs)
	if err != nil {
		return mountLosses{}, err
	}
	files, err := mountctl.Losses(dir, mountctl.ListLostFiles)
	l := mountLosses{Mount: m.Point, StoppedJobs: []stoppedJob{}, LostFiles: []lostFile{}, MoreInLog: files.Omitted}
	for _, j := range jobs.Jobs {
		kind := jobKinds[j.Kind]
		job := stoppedJob{
			Job: string(j.Name), Kind: kind.name, Since: j.Since.UTC().Truncate(time.Second), Processes: j.Processes,
			PIDs: append([]uint32{}, j.PIDs...), PassedOn: j.PassedOn, description: kind.unnamed, onlyVolumes: j.OnlyVolumes,
		}
		if j.Name != "" {
			job.description = printable.Quote(job.Job)
		}
		if j.User != cfs.AnyUser {
			job.UID = new(uint32(j.User - cfs.UserOf(0)))
		}
		l.StoppedJobs = append(l.StoppedJobs, job)
	}
	for _, f := range files.Files {
		l.LostFiles = append(l.LostFiles, lostFile{localPath(m, string(f.Path)), string(f.Copy), f.Refused, f.Incomplete, f.OnlyIfMapped})
	}
	return l, err
}

func clearLosses(dir *os.File, m mountinfo.Mount, action mountctl.LossAction) (clearedLosses, error) {
	// The list comes first, because a container's right to it ends with the stop that it clears.
	files, err := mountctl.Losses(dir, mountctl.ListLostFiles)
	if err != nil {
		return clearedLosses{}, err
	}
	page, err := mountctl.Losses(dir, action)
	c := clearedLosses{Mount: m.Point, FreedJobs: page.Cleared.Jobs, FreedFiles: page.Cleared.Files, Unreadable: []string{}}
	for _, f := range files.Files {
		if f.Incomplete {
			c.Unreadable = append(c.Unreadable, localPath(m, string(f.Path)))
		}
	}
	return c, err
}

// localPath turns a path that starts at a daemon's root into one on this machine. If a mount does
// not include it, the result is relative.
func localPath(m mountinfo.Mount, p string) string {
	if below, ok := strings.CutPrefix(p+"/", strings.TrimSuffix(m.Root, "/")+"/"); ok {
		return filepath.Join(m.Point, below)
	}
	return strings.TrimPrefix(path.Clean(p), "/")
}

func (l mountLosses) print(w io.Writer) error {
	mount := printable.Quote(l.Mount)
	if len(l.StoppedJobs)+len(l.LostFiles) == 0 {
		return cli.PrintLines(w, mount+": no stopped jobs and no lost files.")
	}
	lines := []string{fmt.Sprintf("%s: %s, %s.", mount, units.Count(uint64(len(l.StoppedJobs)), "stopped job"), units.Count(uint64(len(l.LostFiles)), "lost change"))}
	for _, j := range l.StoppedJobs {
		line := "  stopped  " + j.description
		if j.UID != nil {
			line += fmt.Sprint(" of user ", *j.UID)
		}
		line += ", since " + j.Since.Format(time.RFC3339)
		if len(j.PIDs) > 0 {
			line += ", PID " + strings.Trim(fmt.Sprint(j.PIDs), "[]")
		}
		if more := j.Processes - len(j.PIDs); more > 0 {
			line += fmt.Sprintf(" and %d more", more)
		}
		switch {
		case j.onlyVolumes:
			line += ": it may not have seen an error before it ended, so later jobs are stopped in the volumes that lost changes"
		case j.PassedOn:
			line += ": it may not have seen an error before it ended, so its user is stopped"
		}
		lines = append(lines, line)
	}
	for _, f := range l.LostFiles {
		line := "  lost     " + printable.Quote(f.Path)
		if f.Incomplete {
			line += ", unreadable until it is emptied or removed"
		}
		if f.OnlyIfMapped {
			line += ", only if a program had stored to it through a mapping"
		}
		if f.RecoveryFile != "" {
			line += ", recovery copy " + printable.Quote(f.RecoveryFile)
		}
		lines = append(lines, line)
	}
	if l.MoreInLog {
		lines = append(lines, "  The mount's log names older ones.")
	}
	advice := "Rewrite or remove those files."
	if len(l.StoppedJobs) > 0 || slices.ContainsFunc(l.LostFiles, func(f lostFile) bool { return !f.Incomplete }) {
		advice = `Check those files, and then run "cfs losses clear".`
	}
	if slices.ContainsFunc(l.StoppedJobs, func(j stoppedJob) bool { return j.onlyVolumes }) {
		advice += " In a container, or with idmap, give it a directory in such a volume."
	}
	return cli.PrintLines(w, append(lines, advice)...)
}

func (c clearedLosses) print(w io.Writer) error {
	lines := []string{fmt.Sprintf("%s: freed %s and %s.", printable.Quote(c.Mount), units.Count(uint64(c.FreedJobs), "job"), units.Count(uint64(c.FreedFiles), "file"))}
	for _, path := range c.Unreadable {
		lines = append(lines, "  unreadable  "+printable.Quote(path))
	}
	if len(c.Unreadable) > 0 {
		lines = append(lines, "Those files lost data before any was synced. Remove them, or write them again from the start.")
	}
	return cli.PrintLines(w, lines...)
}
