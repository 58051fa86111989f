package main

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/deploy"
	"github.com/claudefs/claudefs/internal/units"
)

func newTest(f *flags) *cobra.Command {
	var opts deploy.TestOptions
	var xfstestsArgs string
	cmd := &cobra.Command{
		Use:   "test [SUITE...]",
		Short: "validate the cluster, and write a report",
		Long: `Runs the named suites, or all that can run, and writes an HTML and a JSON report with the targets
beside the measured values. The exit status is 1 if a suite fails, or if a named one cannot run. A
missed speed target is only reported.

The suites are: ` + strings.Join(deploy.Suites(), ", ") + ".",
		Example: `  cfs-dev test --short
  cfs-dev test chaos --workload metadata-ops --nemesis partition,pause,kill --time-limit 300`,
		ValidArgs: deploy.Suites(),
		Args:      cobra.ArbitraryArgs,
		PreRunE: func(_ *cobra.Command, args []string) error {
			for _, name := range args {
				if !slices.Contains(deploy.Suites(), name) {
					return cli.Usage("", "unknown suite %q: want one of %s", name, strings.Join(deploy.Suites(), ", "))
				}
			}
			return nil
		},
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, args []string) error {
			opts.XfstestsArgs = strings.Fields(xfstestsArgs)
			report, err := c.Test(cmd.Context(), args, opts, cmd.ErrOrStderr())
			switch {
			case report == nil:
				return err
			case f.json:
				return errors.Join(err, cli.PrintJSON(cmd.OutOrStdout(), report))
			}
			return errors.Join(err, printReport(cmd.OutOrStdout(), report, c.ReportDir()))
		}),
	}
	f.addJSON(cmd)
	fl := cmd.Flags()
	fl.BoolVar(&opts.Short, "short", false, "run each suite for only a few seconds")
	fl.Uint64Var(&opts.Seed, "seed", 0, "seed of the random workloads (default: a random one)")
	fl.Var((*seconds)(&opts.FSXTime), "fsx-time", "how long fsx runs")
	fl.StringVar(&opts.PjdfstestDir, "pjdfstest", "", "`DIR` of pjdfstest on this machine")
	fl.StringVar(&opts.XfstestsDir, "xfstests", "", "`DIR` of a built xfstests on this machine")
	fl.StringVar(&xfstestsArgs, "xfstests-args", "", "tests that xfstests runs, such as \"generic/001 -g quick\"")
	fl.StringVar(&opts.ConnectathonDir, "connectathon", "", "`DIR` of Connectathon on this machine")
	fl.StringVar(&opts.Workload, "workload", "", "chaos: the workload (default: metadata-ops)")
	fl.StringSliceVar(&opts.Nemeses, "nemesis", nil, "chaos: the faults (default: partition,pause,kill)")
	fl.Var((*seconds)(&opts.TimeLimit), "time-limit", "chaos: how long the faults last (default: 300)")
	return cmd
}

func printReport(w io.Writer, r *deploy.Report, dir string) error {
	if err := printAbilities(w, r.Cluster.FastPaths, r.Cluster.Limits); err != nil {
		return err
	}
	fmt.Fprintln(w)
	table := cli.NewTable(w, "TARGET", "GOAL", "MEASURED", "VERDICT")
	for _, t := range r.Targets {
		table.Row(t.Name, t.Goal, t.Value(), t.Verdict)
	}
	if err := table.Flush(); err != nil {
		return err
	}
	return cli.PrintLines(w, "", "The report is in "+filepath.Join(dir, deploy.ReportHTML)+" and "+deploy.ReportJSON+".")
}

// seconds is a flag for a positive duration. A number without a unit means seconds.
type seconds time.Duration

// Set implements pflag.Value.
func (s *seconds) Set(text string) error {
	if _, err := strconv.ParseFloat(strings.TrimSpace(text), 64); err == nil {
		text = strings.TrimSpace(text) + "s"
	}
	d, err := units.ParseDuration(text)
	if err == nil && d <= 0 {
		err = errors.New("must be positive")
	}
	*s = seconds(d)
	return err
}

// String implements pflag.Value.
func (s *seconds) String() string {
	if *s == 0 {
		return ""
	}
	return time.Duration(*s).String()
}

// Type implements pflag.Value.
func (*seconds) Type() string { return "SECONDS|DURATION" }
