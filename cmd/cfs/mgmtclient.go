package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/mgmt"
)

// mgmtTimeout bounds a subcommand of "cfs mgmt". None of them involves the cluster.
const mgmtTimeout = time.Minute

// apiFlags select a management server, and the identity with which a command calls it.
type apiFlags struct{ config mgmt.ClientConfig }

func (f *apiFlags) add(fl *pflag.FlagSet) {
	fl.StringVar(&f.config.Addr, "api", "unix:"+mgmt.DefaultSocket, "address of \"cfs mgmt\": unix:PATH or https://HOST:PORT")
	fl.StringVar(&f.config.Token, "api-token", "", "token from \"cfs mgmt token create\", or @FILE; not needed on the unix socket")
	fl.StringVar(&f.config.CAFile, "api-ca", "", "PEM `FILE` with the server's certificate or its CA (default: the system's CAs)")
}

func (f *apiFlags) client() (_ *mgmt.Client, err error) {
	config := f.config
	if config.Token, err = cli.ReadSecret(config.Token); err != nil {
		return nil, cli.Usage("--api-token", "%v", err)
	}
	return mgmt.NewClient(config)
}

// mgmtRun is one run of a subcommand of "cfs mgmt".
type mgmtRun struct {
	*mgmt.Client
	cli.Output
	ctx  context.Context
	args []string
}

// mgmtCommand returns a command that takes nargs arguments and runs with a client.
func mgmtCommand(use, short string, nargs int, run func(*mgmtRun) error) *cobra.Command {
	var f apiFlags
	var asJSON bool
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(nargs), RunE: func(c *cobra.Command, args []string) error {
		client, err := f.client()
		if err != nil {
			return err
		}
		defer client.Close()
		ctx, cancel := context.WithTimeout(c.Context(), mgmtTimeout)
		defer cancel()
		return run(&mgmtRun{Client: client, Output: cli.NewOutput(c, asJSON), ctx: ctx, args: args})
	}}
	f.add(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as JSON")
	return cmd
}

// mgmtClientCommands returns the subcommands of "cfs mgmt".
func mgmtClientCommands() []*cobra.Command {
	token := &cobra.Command{Use: "token", Short: "manage the tokens of the HTTP API and the dashboard"}
	token.AddCommand(createAPITokenCommand(),
		mgmtCommand("list", "list the tokens", 0, listAPITokens),
		mgmtCommand("revoke ID", "delete a token and end its sessions", 1, revokeAPIToken))
	return []*cobra.Command{loginCommand(), token, auditCommand()}
}

func auditCommand() *cobra.Command {
	var before uint64
	var limit int
	cmd := mgmtCommand("audit", "show the changes, logins and refused changes of the HTTP API, newest first", 0, func(r *mgmtRun) error {
		entries, err := r.Audit(r.ctx, before, limit)
		if err != nil {
			return err
		}
		titles := []string{"ID", "TIME", "CALLER", "FROM", "ACTION", "OUTCOME", "REQUEST", "ERROR"}
		return cli.PrintTable(r.Output, "entries", entries, titles, func(e mgmt.AuditEntry) []any {
			return []any{e.ID, e.Time.Format(time.RFC3339), e.Caller, e.Remote, e.Action, e.Outcome, string(e.Request), e.Error}
		})
	})
	cmd.Flags().IntVar(&limit, "limit", 100, "number of entries, at most 1000")
	cmd.Flags().Uint64Var(&before, "before", 0, "show only entries with an `ID` below this one")
	return cmd
}
