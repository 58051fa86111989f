package admincmd

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os/user"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/internal/use"
)

const purgeHelp = `List the regular files below PATH that have not been used for a time, with the totals of each
user. With --delete, remove them.

A file is unused if its access, modification, change and birth times are all older than
--older-than plus a day, because an access time may lag that much. Links are not followed, other
volumes are not entered, and directories stay. A listing includes old files that are open, which
are not removed.

With --tree-depth N, each directory N levels below PATH stays whole if anything in it is in use.
That protects the files which programs such as Python and make only stat.

An --exclude pattern that starts with a slash is a path in the cluster, and one that starts with
./ is relative to PATH. Any other matches at every depth. *, ? and [...] match within a name, and **
matches any number of directories. --delete refuses an age under a day, an excluded path that does
not exist, and a pattern that matches nothing and has other characters than letters, digits,
. _ + - / and wildcards.

With --json, each file is an object on a line of its own, and the last line has the totals.

Time in which the cluster did not run, or which its clocks skipped, does not count towards the age
unless --accept names downtime. A listing marks the files that this spares.

--delete stops at each of the other reasons unless --accept names it. All but the first count if
they applied to a client that could reach PATH within the age.
`

// purgeCommand returns "cfs admin volume purge".
func (f *adminFlags) purgeCommand() *cobra.Command {
	var opt admin.PurgeOptions
	var patterns []string
	var summary bool
	cmd := f.pathCommand("purge PATH --older-than DURATION", "list or remove the files that have not been used for a time", 1, func(r *adminRun, dir string) error {
		excluded, err := exclude.Parse(patterns, dir)
		if err != nil {
			return err
		}
		opt.Exclude = excluded.Match
		opt.Verify = purgeExclusions{r.Client, dir, excluded, opt.Delete}.verify
		return r.purge(dir, opt, excluded, summary)
	})
	cmd.Long = purgeHelp
	for _, reason := range use.Reasons() {
		cmd.Long += fmt.Sprintf("\n  %-15s %s", reason, reason.Describe())
	}
	cmd.Long += pathHelp
	fl := cmd.Flags()
	fl.DurationVar(&opt.OlderThan, "older-than", 0, "the least time without use, such as 30d")
	fl.IntVar(&opt.TreeDepth, "tree-depth", 0, "keep each directory `N` levels below PATH whole if anything in it is in use")
	fl.BoolVar(&opt.Delete, "delete", false, "remove the files")
	fl.StringArrayVar(&patterns, "exclude", nil, "keep the files and directories that match `PATTERN`; can be repeated")
	fl.StringSliceVar(&opt.Accept, "accept", nil, "delete in spite of these `REASONS`, separated by commas, or of all")
	fl.BoolVar(&summary, "summary", false, "print only the totals")
	_ = cmd.MarkFlagRequired("older-than") // It fails only for an unknown flag.
	return cmd
}

func (r *adminRun) purge(dir string, opt admin.PurgeOptions, excluded exclude.List, summary bool) error {
	out := bufio.NewWriter(r.Stdout)
	opt.Progress = func(entries uint64) {
		if r.Progress.Due() && out.Flush() == nil {
			r.Progress.Show("examined %s", units.Count(entries, "name"))
		}
	}
	if !summary {
		opt.Each = func(file admin.PurgedFile) error {
			r.Progress.Clear()
			if r.JSON {
				return cli.PrintJSONLine(out, map[string]any{"file": file})
			}
			line := fmt.Sprintf("%s  %10s  %10d  %s", file.LastUsed.Format(time.DateOnly), units.Format(file.Bytes), file.UID, printable.Quote(file.Path))
			if file.Risk != "" {
				line += "  (" + file.Risk + ")"
			}
			_, err := fmt.Fprintln(out, line)
			return err
		}
	}
	result, err := r.Purge(r.ctx, dir, opt)
	r.Progress.Clear()
	switch {
	case result == nil:
	case r.JSON:
		err = cmp.Or(err, cli.PrintJSONLine(out, result))
	default:
		err = cmp.Or(err, printPurge(out, result, excluded))
	}
	return cmp.Or(err, out.Flush())
}

func printPurge(w io.Writer, result *admin.PurgeResult, excluded exclude.List) error {
	var total admin.PurgeTotal
	t := cli.NewTable(w, "UID", "USER", "FILES", "SIZE")
	for _, u := range result.Users {
		total.Files, total.Bytes = total.Files+u.Files, total.Bytes+u.Bytes
		t.Row(u.UID, userName(u.UID), u.Files, units.Format(u.Bytes))
	}
	if len(result.Users) > 0 {
		if err := t.Flush(); err != nil {
			return err
		}
	}
	what := fmt.Sprintf("%s (%s) below %q, unused since %s", units.Count(total.Files, "file"), units.Format(total.Bytes), result.Path, result.Before.Format(time.RFC3339))
	lines := []string{"Found " + what + ". Nothing was removed."}
	if result.Deleted {
		lines = []string{"Removed " + what + "."}
	}
	if result.Kept > 0 {
		lines = append(lines, fmt.Sprintf("Kept %s that had been opened, used or moved.", units.Count(result.Kept, "old file")))
	}
	if result.KeptTrees > 0 {
		lines = append(lines, fmt.Sprintf("Kept %s whole, because of recent use.", units.Count(result.KeptTrees, "tree")))
	}
	for _, tree := range result.StoppedTrees {
		lines = append(lines, fmt.Sprintf("Stopped within %q, which came into use after some of its files were removed.", tree))
	}
	if len(result.Volumes) > 0 {
		lines = append(lines, fmt.Sprintf("Left out %s: %s.", units.Count(len(result.Volumes), "other volume"), firstPaths(result.Volumes)))
	}
	for _, x := range excluded {
		if !x.Used {
			lines = append(lines, fmt.Sprintf("--exclude %q matched nothing.", x.Text))
		}
	}
	if result.Paused != "" && !result.Deleted {
		lines = append(lines, "--delete would be refused, because "+result.Paused+".")
	}
	var reasons []string
	for _, risk := range result.Risks {
		lines = append(lines, fmt.Sprintf("Risk %s: %s.", risk.Reason, risk))
		if risk.Reason != use.Downtime.String() {
			reasons = append(reasons, risk.Reason)
		}
	}
	if result.Spared > 0 {
		lines = append(lines, fmt.Sprintf("--delete would spare %s of these, unless --accept downtime counts that time.", units.Count(result.Spared, "file")))
	}
	if len(reasons) > 0 && !result.Deleted {
		lines = append(lines, "--delete would need --accept "+strings.Join(reasons, ",")+".")
	}
	return cli.PrintLines(w, lines...)
}

// userName returns the name that a user has on this machine, or "-".
func userName(uid uint32) string {
	if account, err := user.LookupId(fmt.Sprint(uid)); err == nil {
		return account.Username
	}
	return "-"
}
