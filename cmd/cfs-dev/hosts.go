package main

import (
	"fmt"
	"net"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/deploy"
	"github.com/claudefs/claudefs/internal/printable"
)

func newLogs(f *flags) *cobra.Command {
	var agent, node string
	var opts deploy.LogOptions
	cmd := &cobra.Command{
		Use:   "logs",
		Short: "follow the log of a node, a service or a suite",
		Long: `Prints the end of a log, and follows it until SIGINT. Without flags, that is the supervisor's log.

NAME is a node, NODE/SERVICE, a suite, or a service on all nodes that run it. The suites nfs, smb
and s3 take precedence over the gateways of those names. A9 (the validation), bootstrap, supervisor
and watchdog are the log files on the orchestrator.`,
		Example: `  cfs-dev logs --agent storage-a-1
  cfs-dev logs --agent storage-a-1/nfs
  cfs-dev logs --agent chaos`,
		Args: cobra.NoArgs,
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, _ []string) error {
			switch {
			case opts.Lines < 0:
				return cli.Usage("--lines", "must not be negative")
			case agent != "" && node != "":
				agent = node + "/" + agent
			case node != "":
				agent = node
			case agent == "":
				agent = "watch"
			}
			return c.Logs(cmd.Context(), agent, opts, cmd.OutOrStdout())
		}),
	}
	fl := cmd.Flags()
	fl.StringVar(&agent, "agent", "", "`NAME` of a node, a service or a suite")
	fl.StringVar(&node, "node", "", "the same as --agent; with it, the `NAME` of the service's node")
	fl.IntVarP(&opts.Lines, "lines", "n", 50, "existing lines to print")
	fl.BoolVarP(&opts.Follow, "follow", "f", true, "print new lines as they appear; --follow=false exits instead")
	return cmd
}

func newExec(f *flags) *cobra.Command {
	return &cobra.Command{
		Use:     "exec NODE -- COMMAND [ARG...]",
		Short:   "run a command on a node",
		Long:    "Runs a command as root, without a shell or a terminal, and exits with its status.",
		Example: "  cfs-dev exec storage-a-1 -- cfs admin status",
		Args:    cobra.MinimumNArgs(2),
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, args []string) error {
			return f.passStatus(c.Exec(cmd.Context(), args[0], args[1:], cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()))
		}),
	}
}

func newStop(f *flags) *cobra.Command {
	return &cobra.Command{
		Use: "stop NODE/SERVICE", Short: `stop a service until "start" or "up"`, Args: cobra.ExactArgs(1),
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, args []string) error {
			return c.Stop(cmd.Context(), args[0])
		}),
	}
}

func newStart(f *flags) *cobra.Command {
	return &cobra.Command{
		Use: "start NODE/SERVICE", Short: "start a service that was stopped", Args: cobra.ExactArgs(1),
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, args []string) error {
			return c.Start(cmd.Context(), args[0])
		}),
	}
}

func newTerminate(f *flags) *cobra.Command {
	var notice time.Duration
	cmd := &cobra.Command{
		Use: "terminate NODE", Short: "destroy a node's instance and drive, as a spot interruption does", Args: cobra.ExactArgs(1),
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, args []string) error {
			return c.Interrupt(cmd.Context(), args[0], notice)
		}),
	}
	cmd.Flags().Var((*seconds)(&notice), "notice", "first give the supervisor notice for this long, as EC2 does for 2m")
	return cmd
}

func newDashboard(f *flags) *cobra.Command {
	var port uint16
	cmd := &cobra.Command{
		Use: "dashboard", Short: "forward a local port to site A's dashboard until SIGINT, and print a URL that logs in", Args: cobra.NoArgs,
		RunE: f.action(func(cmd *cobra.Command, c *deploy.Cluster, _ []string) error {
			ln, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			if err != nil {
				return err
			}
			return c.ForwardDashboard(cmd.Context(), ln, func(url string) { fmt.Fprintln(cmd.OutOrStdout(), printable.Escape(url)) })
		}),
	}
	cmd.Flags().Uint16Var(&port, "port", 0, "port on 127.0.0.1 (default: a free one)")
	return cmd
}
