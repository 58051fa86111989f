package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/deploy"
	"github.com/claudefs/claudefs/internal/printable"
)

const help = `Runs a cluster of ten hosts: two sites with three and two storage nodes, a conduit, three clients,
and an orchestrator that supervises them and enforces a budget.

By default the hosts are namespaces on this machine, which needs root. With --provider aws they are
EC2 instances, which cost money. Give every command the same --provider, --name and --topology.`

// systemDir holds a directory for each of root's clusters.
const systemDir = "/var/lib/cfs-dev"

var clusterName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,31}$`)

// flags holds the settings of all commands.
type flags struct {
	deploy.Config
	json bool
	// exitStatus is that of the command that "exec" or "helper" ran.
	exitStatus int
}

func newRoot() (*cobra.Command, *flags) {
	f := new(flags)
	root := &cobra.Command{
		Use:   "cfs-dev",
		Short: "run, supervise and validate a two-site development cluster",
		Long:  help,
		Example: `  cfs-dev up --phase 2
  cfs-dev test
  cfs-dev down`,
	}
	fl := root.PersistentFlags()
	fl.StringVar(&f.Provider, "provider", deploy.Local, "where the cluster runs: local or aws")
	fl.StringVar(&f.Name, "name", "phase2", "name of the cluster")
	fl.StringVar(&f.Dir, "dir", "", "directory for the reports and a local cluster's files (default: "+systemDir+"/NAME for root, else ~/.local/state/cfs-dev/NAME)")
	fl.StringVar(&f.TopologyFile, "topology", "", "JSON `FILE` that describes the hosts (default: the ten of phase 2)")
	fl.StringVar(&f.Region, "region", "", "AWS region (default: that of the AWS configuration)")
	fl.StringVar(&f.Endpoint, "endpoint", "", "`URL` that replaces the endpoints of all AWS services, for an emulator")
	fl.BoolVar(&f.OnOrchestrator, "on-orchestrator", false, "this command runs on the orchestrator")
	root.AddCommand(
		newUp(f), newStatus(f), newLogs(f), newCost(f), newDown(f), newTest(f), newWatch(f),
		newExec(f), newStop(f), newStart(f), newTerminate(f), newDashboard(f), newHelper(f),
	)
	return root, f
}

// action returns a command's action, which opens the cluster and calls run.
func (f *flags) action(run func(cmd *cobra.Command, c *deploy.Cluster, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := f.complete(); err != nil {
			return err
		}
		f.Progress = func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), printable.Escape(line)) }
		c, err := deploy.Open(cmd.Context(), f.Config)
		if err != nil {
			return err
		}
		defer c.Close()
		return run(cmd, c, args)
	}
}

// complete checks the common flags, and sets their defaults.
func (f *flags) complete() (err error) {
	switch {
	case f.Provider != deploy.Local && f.Provider != deploy.AWS:
		return cli.Usage("--provider", "unknown provider %q: want local or aws", f.Provider)
	case !clusterName.MatchString(f.Name):
		return cli.Usage("--name", "invalid name %q: want a lower-case letter and up to 31 more, digits or hyphens", f.Name)
	}
	if f.Dir == "" {
		parent := systemDir
		if os.Geteuid() != 0 {
			home, err := os.UserHomeDir()
			if err != nil {
				return cli.Usage("--dir", "required: %v", err)
			}
			parent = filepath.Join(cmp.Or(os.Getenv("XDG_STATE_HOME"), filepath.Join(home, ".local/state")), "cfs-dev")
		}
		f.Dir = filepath.Join(parent, f.Name)
	}
	f.Dir, err = filepath.Abs(f.Dir)
	return err
}

func (f *flags) addJSON(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.json, "json", false, "print the result as JSON")
}

func newHelper(f *flags) *cobra.Command {
	return &cobra.Command{
		Use: "helper NAME [ARG...]", Short: "run an internal part of cfs-dev", Hidden: true, DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error { return f.passStatus(deploy.Helper(cmd.Context(), args)) },
	}
}

// passStatus makes a failed command's exit status that of this process. It returns other errors.
func (f *flags) passStatus(err error) error {
	// An error that wraps the status has more to say.
	if exit, ok := err.(*deploy.ExitError); ok { //nolint:errorlint // See above.
		f.exitStatus = exit.Status
		return nil
	}
	return err
}
