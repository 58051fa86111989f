package admincmd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/pki"
)

const (
	// DefaultServer is the default of --server.
	DefaultServer = "127.0.0.1:9400"
	// barWidth is the width of a progress bar in characters.
	barWidth = 20
)

// adminFlags holds the flags that all admin commands share.
type adminFlags struct {
	config   admin.Config
	servers  string
	server   *pflag.Flag // the flag of servers
	json     bool
	identity clientcmd.Identity
}

// New returns "cfs admin".
func New() *cobra.Command { return newCommand(admin.Config{}) }

// newCommand returns "cfs admin" with the polling intervals of config, which tests shorten.
func newCommand(config admin.Config) *cobra.Command {
	cmd := &cobra.Command{Use: "admin", Short: "inspect and manage a cluster"}
	f := addAdminFlags(cmd, config)
	group := func(title string, commands ...*cobra.Command) {
		cmd.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, c := range commands {
			c.GroupID = title
		}
		cmd.AddCommand(commands...)
	}
	group("Check the cluster", f.statusCommand(), f.healthCommand(), f.eventsCommand(), f.spaceCommand(), f.benchCommand(), f.forgetCommand(), f.bundleCommand())
	group("Find and control busy clients", f.topCommand(), f.traceCommand(), f.sessionsCommand("sessions"), f.sessionCommand(), f.limitCommand())
	group("Manage servers and devices", f.nodesCommand("nodes"), f.nodeCommand(), f.devicesCommand("devices"), f.deviceCommand(),
		f.voterCommand(), f.groupsCommand(), f.jobCommand(), f.upgradeCommand(), f.clockCommand())
	group("Manage volumes and files", f.volumeCommand(), f.quotaCommand(), f.sharedWritesCommand(), f.scanCommand(), f.journalCommand())
	group("Protect and repair data", f.snapshotCommand(), f.backupCommand(), f.replicationCommand(), f.redundancyCommand(),
		f.scrubCommand(), f.fsckCommand(), f.lostCommand())
	group("Control access and encryption", f.tokenCommand(), f.enrolCommand(), f.identityCommand(), f.revokeCommand(),
		f.grantCommand(), f.s3KeyCommand(), f.keyCommand())
	return cmd
}

// addAdminFlags declares the shared flags for cmd and its subcommands.
func addAdminFlags(cmd *cobra.Command, config admin.Config) *adminFlags {
	f := &adminFlags{config: config, identity: clientcmd.Identity{Admin: true}}
	pf := cmd.PersistentFlags()
	pf.StringVar(&f.servers, "server", DefaultServer, "comma-separated addresses of any servers: HOST[:PORT] or unix:PATH; without it, a server on this machine or those of its enrolment come before the default")
	f.server = pf.Lookup("server")
	pf.DurationVar(&f.config.Timeout, "timeout", admin.DefaultTimeout, "timeout for each request")
	pf.BoolVar(&f.json, "json", false, "print the result as JSON")
	f.identity.Add(pf)
	return f
}

// openIdentity validates the shared flags. It returns the servers, and the identity for their
// cluster, which is nil for plain text.
func (f *adminFlags) openIdentity(ctx context.Context) ([]string, *pki.Store, error) {
	discovered := cli.IsOpen(f.server) // Otherwise the caller wants to hear from those servers.
	if err := f.identity.Discover(f.server, ""); err != nil {
		return nil, nil, err
	}
	servers, err := hostport.ParseList(f.servers, hostport.ServerPort)
	switch {
	case err != nil:
		return nil, nil, cli.Usage("--server", "%v", err)
	case len(servers) == 0:
		return nil, nil, cli.Usage("--server", "want at least one address")
	case f.config.Timeout <= 0:
		return nil, nil, cli.Usage("--timeout", "want a positive duration")
	}
	ctx, cancel := context.WithTimeout(ctx, f.config.Timeout)
	defer cancel()
	store, err := f.identity.Open(ctx, servers, "", slog.New(slog.DiscardHandler))
	if discovered {
		servers = clientcmd.WithKnownServers(store, servers)
	}
	return servers, store, err
}

// clientConfig returns the settings of a client for the results of openIdentity.
func (f *adminFlags) clientConfig(servers []string, store *pki.Store) admin.Config {
	config := f.config
	config.Servers, config.TLS, config.Name = servers, identity.TLS(store), "cfs admin"
	return config
}

// adminRun is one run of an admin command.
type adminRun struct {
	*admin.Client
	cli.Output
	config admin.Config
	store  *pki.Store // nil for plain text
	ctx    context.Context
	args   []string
}

// command returns a command that takes nargs arguments and runs with a client.
func (f *adminFlags) command(use, short string, nargs int, run func(*adminRun) error) *cobra.Command {
	return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(nargs), RunE: func(c *cobra.Command, args []string) error {
		servers, store, err := f.openIdentity(c.Context())
		if err != nil {
			return err
		}
		config := f.clientConfig(servers, store)
		client, err := admin.New(config)
		if err != nil {
			return err
		}
		defer client.Close()
		r := &adminRun{Client: client, config: config, store: store, ctx: c.Context(), args: args, Output: cli.NewOutput(c, f.json)}
		defer r.Progress.Clear()
		return clientcmd.ExplainDial(run(r))
	}}
}

// printMessage prints the result of a method that returns only a message.
func (r *adminRun) printMessage(text string, err error) error {
	if err != nil {
		return err
	}
	return r.PrintLine(map[string]string{"text": text}, text)
}

// withProgress returns opt with a progress line for terminals.
func (r *adminRun) withProgress(opt admin.Options) admin.Options {
	opt.Progress = r.showProgress
	return opt
}

func (r *adminRun) showProgress(p admin.Progress) {
	switch {
	case !r.Progress.Due():
	case p.Job != nil:
		r.Progress.Show("%s", jobLine(p.Job))
	case p.Total > 0:
		r.Progress.Show("%s: %s", p.Text, progressBar(p.Done, p.Total))
	default:
		r.Progress.Show("%s", p.Text)
	}
}

// progressBar returns a bar followed by a percentage.
func progressBar(done, total uint64) string {
	done = min(done, total)
	filled := int(float64(done) / float64(max(total, 1)) * barWidth)
	return fmt.Sprintf("[%s%s] %s", strings.Repeat("#", filled), strings.Repeat(".", barWidth-filled), units.Percent(done, total))
}

// printNodeErrors lists the servers that are missing from a result.
func printNodeErrors(w io.Writer, failed []admin.NodeError) error {
	var lines []string
	for _, e := range failed {
		lines = append(lines, fmt.Sprintf("node %d did not respond: %s", e.Node, e.Error))
	}
	return cli.PrintLines(w, lines...)
}
