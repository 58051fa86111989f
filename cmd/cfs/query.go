package main

import (
	"context"
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/mountspec"
	"github.com/claudefs/claudefs/internal/mountinfo"
	"github.com/claudefs/claudefs/internal/queryproto"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/mgmt"
)

// maxQueryInputBytes bounds SQL from standard input. The server's limit is lower.
const maxQueryInputBytes = 1 << 20

// staleIndexLag is the lag from which a result comes with a warning.
const staleIndexLag = time.Minute

const queryHelp = `Run one SELECT statement on the index of "cfs mgmt", or a ready report. The dialect is
DuckDB's. With "-" as SQL, the statement is read from standard input.

The view "files" has a row for each name that you could list, starting from / or from a directory
that you own. Its columns are path, name, type, size, allocated, uid, gid, mode, atime, mtime,
ctime, btime, volume, parent, depth, extension, ino, nlink, link, name_bytes, mtime_ns and
ctime_ns. Add "WHERE link = 0" to count a hard-linked file once.

Administrators also have the views "deleted" and "deleted_gaps"; see "cfs query deleted".

The machine of "cfs mgmt" needs the program cfs-query, from the package claudefs-query.`

const coldCaveat = `Reads are not recorded in snapshots, on noatime mounts, at the other site, or
from the caches of older clients. The index has access times as of its last scan, by default daily.
"cfs admin volume purge" checks all that before it deletes.`

const queryExamples = `  cfs query top-dirs /projects --depth 1
  cfs query "SELECT extension, sum(size) FROM files WHERE link = 0 GROUP BY ALL" --format csv`

// errorPointer matches the end of a DuckDB error, which points into the statement on a line of
// its own.
var errorPointer = regexp.MustCompile(`\n *\^+\s*$`)

// queryFlags are the flags of "cfs query" and its reports.
type queryFlags struct {
	api    apiFlags
	format string
}

func newQueryCmd() *cobra.Command {
	var f queryFlags
	cmd := &cobra.Command{
		Use: "query SQL", Short: "search the namespace with SQL, or run a ready report", Long: queryHelp, Example: queryExamples,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			sql, err := readSQL(args[0], c.InOrStdin())
			if err != nil {
				return err
			}
			return f.run(c, false, func(ctx context.Context, client *mgmt.Client) (*mgmt.Result, error) {
				return client.Query(ctx, sql, 0)
			})
		},
	}
	f.api.add(cmd.PersistentFlags())
	cmd.PersistentFlags().StringVar(&f.format, "format", "table", "output format: table, csv or json")

	var r mgmt.Report
	dirs := f.reportCommand(queryproto.TopDirs, "show the directories whose trees use the most space", &r)
	dirs.Flags().IntVar(&r.Depth, "depth", 0, "show only directories up to this many levels below PATH (default: all)")
	cold := f.reportCommand(queryproto.Cold, "show the largest files that have not been read or written for a long time", &r)
	cold.Flags().DurationVar(&r.Age, "age", 0, "least time since the last read or write, such as 30d (default 90d)")
	cold.Long += "\n\nCHANGED marks a file whose change or birth time is newer, such as one that was just unpacked.\n\n" + coldCaveat
	cold.PostRun = func(c *cobra.Command, _ []string) { fmt.Fprintln(c.ErrOrStderr(), "note: "+coldCaveat) }
	cmd.AddCommand(dirs, cold, f.deletedCommand(),
		f.reportCommand(queryproto.TopUsers, "show the users whose files use the most space", &r),
		f.reportCommand(queryproto.Largest, "show the largest files", &r))
	return cmd
}

func (f *queryFlags) reportCommand(name, short string, r *mgmt.Report) *cobra.Command {
	cmd := &cobra.Command{
		Use: name + " [PATH]", Short: short, Args: cobra.MaximumNArgs(1),
		Long: strings.ToUpper(short[:1]) + short[1:] + `.

The report covers the tree below PATH, by default the root. PATH is a path inside a local mount
of the cluster, or else a path in the cluster. Write cfs:/PATH to force the second meaning.`,
		RunE: func(c *cobra.Command, args []string) (err error) {
			switch {
			case r.Limit < 1:
				return cli.Usage("--limit", "invalid limit %d: must be at least 1", r.Limit)
			case r.Depth < 0:
				return cli.Usage("--depth", "invalid depth %d: must not be negative", r.Depth)
			case r.Age <= 0 && c.Flags().Changed("age"):
				r.Age = time.Nanosecond // The API takes 0 for its default.
			}
			if r.Name = name; len(args) > 0 {
				if r.Path, err = reportPath(args[0]); err != nil {
					return err
				}
			}
			return f.run(c, true, func(ctx context.Context, client *mgmt.Client) (*mgmt.Result, error) {
				return client.Report(ctx, *r)
			})
		},
	}
	cmd.Flags().IntVar(&r.Limit, "limit", 20, "number of rows")
	return cmd
}

// readSQL returns the statement that an argument names.
func readSQL(arg string, stdin io.Reader) (string, error) {
	if arg == "-" {
		text, err := io.ReadAll(io.LimitReader(stdin, maxQueryInputBytes+1))
		if len(text) > maxQueryInputBytes {
			return "", cli.Usage("SQL", "standard input exceeds %s", units.Format(maxQueryInputBytes))
		}
		return strings.TrimPrefix(string(text), "\ufeff"), err
	}
	if !strings.ContainsAny(arg, " \t\n('") {
		return "", cli.Usage("SQL", "%q is neither a SELECT statement nor one of the reports cold, deleted, largest, top-dirs and top-users", arg)
	}
	return arg, nil
}

// reportPath returns the path in the cluster that a PATH argument names. Unlike "cfs admin", this
// command has no connection with which to check that a local mount belongs to the same cluster.
func reportPath(arg string) (string, error) {
	if rest, ok := strings.CutPrefix(arg, mountspec.ClusterPrefix+"/"); ok {
		return "/" + rest, nil
	}
	existing, missing := mountspec.SplitExisting(arg)
	m, rel, found, err := mountinfo.Containing(existing)
	if err != nil {
		return "", err
	}
	if found && m.IsClaudeFS() {
		_, exported, err := mountspec.ParseSource(m.Source)
		return path.Join("/", exported, m.Root, rel, missing), err
	}
	if !path.IsAbs(arg) {
		return "", cli.Usage("PATH", "%q is not inside a ClaudeFS mount: give an absolute path in the cluster", arg)
	}
	return arg, nil
}

// warnIfStale warns if the index is far behind the file system. The result is valid without the
// index's status, so a failure to get that is ignored.
func warnIfStale(ctx context.Context, client *mgmt.Client, stderr io.Writer) {
	var status struct {
		LagSeconds float64 `json:"lag_seconds"`
	}
	if client.Get(ctx, "index", nil, &status) == nil && status.LagSeconds >= staleIndexLag.Seconds() {
		fmt.Fprintf(stderr, "warning: the index is %v behind the file system: see the log of \"cfs mgmt\"\n", units.FormatDuration(time.Duration(status.LagSeconds)*time.Second))
	}
}

// run fetches a result and prints it. A truncated result is printed too, but the command fails.
func (f *queryFlags) run(c *cobra.Command, report bool, fetch func(context.Context, *mgmt.Client) (*mgmt.Result, error)) error {
	write, err := resultWriter(f.format, report)
	if err != nil {
		return err
	}
	client, err := f.api.client()
	if err != nil {
		return err
	}
	defer client.Close()
	progress := cli.NewProgress(c.ErrOrStderr())
	progress.Show("running the query")
	result, err := fetch(c.Context(), client)
	progress.Clear()
	if err != nil {
		return cfs.Errorf("", cfs.KindOf(err), "%s", errorPointer.ReplaceAllString(err.Error(), ""))
	}
	warnIfStale(c.Context(), client, c.ErrOrStderr())
	if err := printResult(c.OutOrStdout(), result, write); err != nil || !result.Truncated {
		return err
	}
	return cfs.Errorf("", cfs.TooLarge, "the result is incomplete: it was cut off after %s; select fewer rows or columns", units.Count(len(result.Rows), "row"))
}
