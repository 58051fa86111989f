package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/deploy"
	"github.com/claudefs/claudefs/internal/units"
)

// The default limits of "up". An instance on AWS installs packages while it boots.
const (
	localUpTimeout = 5 * time.Minute
	awsUpTimeout   = 30 * time.Minute
)

// addSupervisorFlags adds the flags that "up" passes on to "watch".
func (f *flags) addSupervisorFlags(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.IntVar(&f.Phase, "phase", deploy.DefaultPhase, "deployment phase, which selects the topology")
	fl.StringVar(&f.PricesFile, "prices", "", "`FILE` with lines of \"TYPE spot|on-demand DOLLARS-PER-HOUR\" that override the provider's prices")
}

// checkUp checks the flags of "up". It clears those that were not given, so that an existing
// cluster keeps its settings.
func (f *flags) checkUp(fl *pflag.FlagSet, budget *deploy.Budget, timeout time.Duration) error {
	for name, dollars := range map[string]*float64{"budget-warn": &budget.Warn, "budget-stop": &budget.Stop} {
		if !(*dollars > 0) || math.IsInf(*dollars, 0) {
			return cli.Usage("--"+name, "invalid amount %v: want a positive number of dollars", *dollars)
		}
		if !fl.Changed(name) {
			*dollars = 0
		}
	}
	switch {
	case f.Phase != deploy.DefaultPhase:
		return cli.Usage("--phase", "unknown phase %d: only phase %d exists", f.Phase, deploy.DefaultPhase)
	case timeout < 0:
		return cli.Usage("--timeout", "must not be negative")
	case f.Delay <= 0:
		return cli.Usage("--delay", "must be positive")
	}
	if !fl.Changed("delay") {
		f.Delay = 0
	}
	if !fl.Changed("drive-size") {
		f.DriveBytes = 0
	}
	return nil
}

func newUp(f *flags) *cobra.Command {
	var opts deploy.UpOptions
	var dryRun bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "up",
		Short: "create what is missing, and wait until the cluster is ready",
		Long: `Starts the supervisor on the orchestrator, which creates the other hosts, founds and pairs the sites,
and starts the gateways, the mounts and the management server. It is safe to repeat. If you
interrupt it, the supervisor continues; "cfs-dev down" ends that.`,
		Args:    cobra.NoArgs,
		PreRunE: func(cmd *cobra.Command, _ []string) error { return f.checkUp(cmd.Flags(), &opts.Budget, timeout) },
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, _ []string) error {
			if dryRun {
				plan, err := c.Plan(cmd.Context())
				if err != nil {
					return err
				}
				return f.printPlan(cmd.OutOrStdout(), plan)
			}
			if timeout == 0 {
				timeout = map[string]time.Duration{deploy.Local: localUpTimeout, deploy.AWS: awsUpTimeout}[f.Provider]
			}
			ctx, cancel := context.WithTimeoutCause(cmd.Context(), timeout, fmt.Errorf("not ready after %v", timeout))
			defer cancel()
			start := time.Now()
			opts.Command = selection(cmd)
			status, err := c.Up(ctx, opts)
			switch {
			case err != nil:
				return err
			case f.json:
				return cli.PrintJSON(cmd.OutOrStdout(), status)
			}
			return cli.PrintLines(cmd.OutOrStdout(), fmt.Sprintf("The cluster is ready after %.0f s. Next:", time.Since(start).Seconds()),
				"  "+opts.Command+" status", "  "+opts.Command+" test", "  "+opts.Command+" down")
		}),
	}
	f.addSupervisorFlags(cmd)
	f.addJSON(cmd)
	fl, defaults := cmd.Flags(), deploy.DefaultBudget()
	fl.Float64Var(&opts.Budget.Warn, "budget-warn", defaults.Warn, "warn above this many `DOLLARS` a day; lasts until it is given again")
	fl.Float64Var(&opts.Budget.Stop, "budget-stop", defaults.Stop, "terminate the spot instances when today's spend reaches this many `DOLLARS`; lasts until it is given again")
	fl.BoolVar(&dryRun, "dry-run", false, "print the plan and its daily cost, and change nothing")
	fl.DurationVar(&timeout, "timeout", 0, "how long to wait for the cluster (default: 5m locally, 30m on AWS)")
	fl.DurationVar(&f.Delay, "delay", deploy.DefaultDelay, "one-way delay between the sites of a new local cluster")
	f.DriveBytes = deploy.DefaultDriveBytes
	fl.Var((*units.Bytes)(&f.DriveBytes), "drive-size", "size of each storage node's device in a new local cluster")
	fl.StringArrayVar(&f.Env, "env", nil, "`NAME=VALUE` for all services of a new local cluster; repeatable")
	fl.StringVar(&f.Image, "image", deploy.DefaultImage, "on AWS: the ID of an `AMI` that is based on Debian, or a pattern for the names of Debian's own")
	fl.StringVar(&f.PackageDir, "packages", "dist", "on AWS: `DIR` with the debs from \"make package\"")
	fl.StringSliceVar(&f.SSHFrom, "ssh-from", nil, "on AWS: the `NETWORKS` that may reach the orchestrator, such as 203.0.113.7/32")
	return cmd
}

func (f *flags) printPlan(w io.Writer, plan *deploy.Plan) error {
	if f.json {
		return cli.PrintJSON(w, map[string]*deploy.Plan{"dry_run": plan})
	}
	table := cli.NewTable(w, "NODE", "TYPE", "MARKET", "$/HOUR")
	var commands []string
	for _, n := range plan.Nodes {
		table.Row(n.Name, n.Type, market(n.Spot), fmt.Sprintf("%.4f", n.PerHour))
		for _, args := range n.Commands {
			commands = append(commands, fmt.Sprintf("  %s: %s", n.Name, shellWords(args)))
		}
	}
	if err := table.Flush(); err != nil {
		return err
	}
	lines := []string{"", "Resources:"}
	for _, resource := range plan.Resources {
		lines = append(lines, "  "+resource)
	}
	lines = append(append(lines, "", "Services:"), commands...)
	lines = append(lines, "", fmt.Sprintf("The instances cost $%.2f a day.", plan.PerDay), "")
	if err := cli.PrintLines(w, lines...); err != nil {
		return err
	}
	return printAbilities(w, plan.FastPaths, plan.Limits)
}

// printAbilities prints the fast paths, and whether the instances can meet the targets.
func printAbilities(w io.Writer, paths []deploy.FastPath, limits []deploy.Limit) error {
	table := cli.NewTable(w, "NODE", "FAST PATH", "STATE", "DETAIL")
	for _, p := range paths {
		table.Row(p.Node, p.Name, p.State, p.Detail)
	}
	if err := table.Flush(); err != nil || len(limits) == 0 {
		return err
	}
	fmt.Fprintln(w)
	table = cli.NewTable(w, "TARGET", "GOAL", "POSSIBLE", "DETAIL")
	for _, l := range limits {
		table.Row(l.Target, l.Goal, l.Possible, l.Detail)
	}
	return table.Flush()
}

func market(spot bool) string {
	if spot {
		return "spot"
	}
	return "on-demand"
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// shellWords returns a shell's command line for the given words.
func shellWords(args []string) string {
	words := make([]string, len(args))
	for i, arg := range args {
		if words[i] = arg; !plainWord.MatchString(arg) {
			words[i] = "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

// selection returns "cfs-dev" with the flags that selected the cluster.
func selection(cmd *cobra.Command) string {
	words := []string{"cfs-dev"}
	for _, name := range []string{"provider", "name", "dir", "topology", "region", "endpoint"} {
		if flag := cmd.Flag(name); flag.Changed {
			words = append(words, "--"+name, flag.Value.String())
		}
	}
	return shellWords(words)
}

func newDown(f *flags) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "down",
		Short: "destroy the cluster and its data",
		Long: `Destroys the hosts, and all data in the cluster. On AWS the orchestrator keeps running, and costing
money, unless you pass --all. Test reports are kept.`,
		Args: cobra.NoArgs,
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, _ []string) error {
			found, err := c.Down(cmd.Context(), all)
			if !cmd.Flag("dir").Changed {
				_ = syscall.Rmdir(f.Dir) // It fails if the directory holds reports.
			}
			line := fmt.Sprintf("Nothing is left of the %s cluster %s.", f.Provider, f.Name)
			switch {
			case err != nil:
				return err
			case !found && f.Provider == deploy.AWS:
				line = fmt.Sprintf("This account has no cluster %s in this region. If you expected one, check --name, --region and the AWS profile.", f.Name)
			case !found:
				line = fmt.Sprintf("No cluster was running in %s.", f.Dir)
			case (f.Provider == deploy.AWS || f.OnOrchestrator) && !all:
				line = `The spot instances are gone. The orchestrator keeps running until "cfs-dev down --all".`
			}
			return cli.PrintLines(cmd.OutOrStdout(), line)
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "on AWS, also remove the orchestrator and every other resource of the cluster")
	return cmd
}
