package admincmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
)

// waterfallWidth is the width of a whole operation's bar in characters.
const waterfallWidth = 50

const traceHelp = `List the slowest operations, and show where the slowest one spent its time: in the mount,
on the network and in each server. The list covers applications' requests to mounts, the
mounts' background commits, and other requests to servers.

With --filter replication, list the newest changes that one site has applied for the other, or
with --slowest the slowest.

Operation kinds:`

// traceCommand returns "cfs admin trace".
func (f *adminFlags) traceCommand() *cobra.Command {
	var filter admin.TraceFilter
	cmd := f.command("trace", "show where slow operations spent their time", 0, func(r *adminRun) error {
		traces, err := r.Traces(r.ctx, filter)
		if err != nil {
			return err
		}
		return r.Print(traces, func(w io.Writer) error {
			if filter.Kind == admin.TraceReplication && filter.ID == "" || len(traces.Operations) > 0 && traces.Operations[0].Change != nil {
				return printReplicationTraces(w, traces)
			}
			return r.printTraces(w, traces)
		})
	})
	cmd.Long = traceHelp + wrapList(traceKinds()) + "."
	cmd.PreRunE = func(*cobra.Command, []string) error {
		filter.Newest = !cmd.Flags().Changed("slowest")
		return checkTraceFilter(filter)
	}
	fl := cmd.Flags()
	fl.DurationVar(&filter.Since, "since", admin.DefaultTraceAge, "show operations that ended within this time; servers keep about an hour")
	fl.StringVar(&filter.Kind, "filter", "", "show only this kind of operation, such as create, fsync or put_shard")
	fl.IntVar(&filter.Limit, "slowest", admin.DefaultTraceLimit, "number of operations to show")
	fl.StringVar(&filter.ID, "id", "", "show only the operation with this ID")
	return cmd
}

// traceKinds returns the kinds of operations that mounts, gateways and servers record.
func traceKinds() []string {
	kinds := slices.Concat(fuse.Operations(), nfs.Operations(), optrace.S3Kinds(), []string{optrace.Names, optrace.Commit, admin.TraceReplication})
	for k := cfs.OpKind(1); k.Valid(); k++ {
		kinds = append(kinds, k.String())
	}
	for k := cfs.QueryKind(1); k.Valid(); k++ {
		kinds = append(kinds, k.String())
	}
	for _, op := range []wire.Op{wire.OpPutShard, wire.OpGetShard, wire.OpDeleteShards, wire.OpListShards, wire.OpReportShard} {
		kinds = append(kinds, op.String())
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}

// wrapList joins names with commas, on new lines that fit an 80-column terminal.
func wrapList(names []string) string {
	const width = 78
	var text strings.Builder
	column := width
	for i, name := range names {
		if i > 0 {
			text.WriteByte(',')
		}
		if column += len(name) + 2; column > width {
			text.WriteByte('\n')
			column = len(name) + 1
		} else {
			text.WriteByte(' ')
		}
		text.WriteString(name)
	}
	return text.String()
}

// checkTraceFilter validates the flags. Unlike in the library, zero does not select a default.
func checkTraceFilter(f admin.TraceFilter) error {
	switch _, validID := optrace.ParseID(f.ID); {
	case f.Since <= 0:
		return cli.Usage("--since", "want a positive duration")
	case f.Limit < 1 || f.Limit > wire.MaxSlowest:
		return cli.Usage("--slowest", "want 1 to %d", wire.MaxSlowest)
	case f.Kind != "" && !slices.Contains(traceKinds(), f.Kind):
		return cli.Usage("--filter", "unknown operation kind %q: --help lists the kinds", f.Kind)
	case f.ID != "" && !validID:
		return cli.Usage("--id", "invalid ID %q: want up to 16 hex digits", f.ID)
	}
	return nil
}

// processName names a node, or the mount if n is zero.
func processName(n cfs.NodeID) string {
	if n == 0 {
		return "the mount"
	}
	return fmt.Sprintf("node %d", n)
}

// printTraces prints the operations, and a waterfall of the slowest.
func (r *adminRun) printTraces(w io.Writer, traces *admin.Traces) error {
	if err := printNodeErrors(w, traces.Failed); err != nil {
		return err
	}
	if len(traces.Operations) == 0 {
		return cli.PrintLines(w, fmt.Sprintf("no matching operation took longer than %v", optrace.SlowAfter))
	}
	t := cli.NewTable(w, "ID", "OPERATION", "TOOK", "LONGEST STAGE", "ENDED", "INODE", "WHERE", "OUTCOME")
	for _, o := range traces.Operations {
		longest := fmt.Sprintf("%s in %s, %s", shortTime(o.Longest.TookNS), processName(o.Longest.Node), o.Longest.Name)
		ended := o.Start.Add(time.Duration(o.TookNS)).Local().Format(time.TimeOnly)
		t.Row(o.ID, o.Kind, shortTime(o.TookNS), longest, ended, uint64(o.Ino), cmp.Or(o.Mount, processName(o.Node)), o.Outcome)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	slowest := &traces.Operations[0]
	if slowest.Node != 0 { // A request may be part of a mount's operation that the filter excluded.
		if whole, err := r.Traces(r.ctx, admin.TraceFilter{ID: slowest.ID}); err == nil {
			slowest = &whole.Operations[0]
		}
	}
	if err := cli.PrintLines(w, "", fmt.Sprintf("%s %s:", slowest.Kind, slowest.ID)); err != nil {
		return err
	}
	return printWaterfall(w, slowest)
}

// printWaterfall prints the spans of an operation.
func printWaterfall(w io.Writer, o *admin.Trace) error {
	t := cli.NewTable(w, "STAGE", "FROM", "TOOK", fmt.Sprintf("0%*s", waterfallWidth-1, shortTime(o.TookNS)))
	waterfall(t, &o.Root, 0, o.TookNS)
	return t.Flush()
}

// waterfall adds rows for a span and its descendants, scaled to an operation of length totalNS.
func waterfall(t *cli.Table, s *admin.Span, depth int, totalNS int64) {
	name := s.Name
	if s.Process {
		name = processName(s.Node) + ": " + name
	} else if s.Site != "" {
		name = s.Site + ": " + name
	} else if s.Callee != 0 {
		name += " to " + processName(s.Callee)
	}
	column := func(ns int64) int {
		return int(waterfallWidth * float64(min(max(ns, 0), totalNS)) / float64(max(totalNS, 1)))
	}
	from, to := min(column(s.FromNS), waterfallWidth-1), column(s.FromNS+s.TookNS)
	bar := strings.Repeat(" ", from) + strings.Repeat("█", max(to-from, 1))
	t.Row(strings.Repeat("  ", depth)+name, shortTime(s.FromNS), shortTime(s.TookNS), bar)
	for i := range s.Children {
		waterfall(t, &s.Children[i], depth+1, totalNS)
	}
}
