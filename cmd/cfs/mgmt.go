package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs/internal/admincmd"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/mgmt"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

const (
	// minQueryMemoryBytes rejects a size whose unit was left out.
	minQueryMemoryBytes = 16 << 20
	// plainProbeTimeout bounds the check that the cluster accepts connections without TLS.
	plainProbeTimeout = 10 * time.Second
)

// mgmtFlags are the values of "cfs mgmt".
type mgmtFlags struct {
	config   mgmt.Config
	servers  string
	timeout  time.Duration
	logLevel string
	identity clientcmd.Identity
}

// httpsAddress is the value of --listen. A string flag of that name would get a server's port.
type httpsAddress string

// String returns the address as it was given.
func (a *httpsAddress) String() string { return string(*a) }

// Type names the value in the help.
func (a *httpsAddress) Type() string { return "address" }

// Set stores the address, which mgmt.New validates.
func (a *httpsAddress) Set(text string) error {
	*a = httpsAddress(text)
	return nil
}

func newMgmtCmd() *cobra.Command {
	f := &mgmtFlags{identity: clientcmd.Identity{Admin: true, Roles: []cfs.Role{cfs.RoleAdmin, cfs.RoleStorage}}}
	f.config.Listen, f.config.Query.MemoryBytes = mgmt.DefaultListen, mgmt.DefaultQueryMemoryBytes
	cmd := &cobra.Command{
		Use:   "mgmt [--server HOST[:PORT][,HOST[:PORT]..]] [--listen HOST[:PORT]]",
		Short: "serve the dashboard, the HTTP API and the index for \"cfs query\"",
		Long: `Runs the management server until SIGINT or SIGTERM. The file system does not depend on it.

It needs an administrator's certificate, like "cfs admin". The first start on a machine without one
needs a token from "cfs admin token create --role admin" in --token or CFS_TOKEN.

To open the dashboard, run "cfs mgmt login" on the same machine.`,
		Example: `  cfs mgmt --server storage-1
  cfs mgmt --server storage-1 --listen 0.0.0.0:9443 --https-cert cert.pem --https-key key.pem`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	fl, c := cmd.Flags(), &f.config
	f.identity.Add(fl)
	f.identity.AddToken(fl)
	fl.StringVar(&f.servers, "server", admincmd.DefaultServer, "comma-separated addresses of any servers: HOST[:PORT] or unix:PATH")
	fl.DurationVar(&f.timeout, "timeout", admin.DefaultTimeout, "timeout for each request to the cluster")
	fl.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	fl.Var((*httpsAddress)(&c.Listen), "listen", "HOST[:PORT] for HTTPS")
	fl.StringVar(&c.Socket, "socket", mgmt.DefaultSocket, "path of the unix socket for local users; empty for none")
	fl.StringSliceVar(&c.Hosts, "host", nil, "further names or addresses under which clients reach this server; URLs use the first")
	fl.StringVar(&c.CertFile, "https-cert", "", "PEM `FILE` with the certificate chain for HTTPS (default: a self-signed certificate)")
	fl.StringVar(&c.KeyFile, "https-key", "", "PEM `FILE` with the key of --https-cert")
	fl.StringVar(&c.StateDir, "state-dir", identity.DefaultRoot+"/mgmt-state", "directory for the index, the tokens and the audit log")
	fl.DurationVar(&c.Rescan, "rescan", 24*time.Hour, "time between full scans, which refresh the access times in the index; 0 for none")
	c.DeletedBytes = mgmt.DefaultDeletedBytes
	fl.Var((*units.Bytes)(&c.DeletedBytes), "deleted-size", "disk space for the records of removals and renames, which are kept for 30 days")
	fl.StringVar(&c.Query.Program, "query-program", "", "path of cfs-query (default: in the directory of cfs, or in PATH)")
	fl.DurationVar(&c.Query.Timeout, "query-timeout", mgmt.DefaultQueryTimeout, "time limit of one query")
	fl.Var((*units.Bytes)(&c.Query.MemoryBytes), "query-memory", "memory limit of one query")
	fl.IntVar(&c.Query.Concurrency, "query-concurrency", mgmt.DefaultQueryConcurrency, "number of queries that run at once")
	cmd.AddCommand(mgmtClientCommands()...)
	return cmd
}

func (f *mgmtFlags) run(cmd *cobra.Command) error {
	log, err := cli.NewLogger(cmd.ErrOrStderr(), f.logLevel)
	if err != nil {
		return err
	}
	servers, err := hostport.ParseList(f.servers, hostport.ServerPort)
	switch {
	case err != nil:
		return cli.Usage("--server", "%v", err)
	case len(servers) == 0:
		return cli.Usage("--server", "want at least one address")
	case f.timeout <= 0:
		return cli.Usage("--timeout", "want a positive duration")
	case f.config.Query.Timeout <= 0:
		return cli.Usage("--query-timeout", "want a positive duration")
	case f.config.Query.MemoryBytes < minQueryMemoryBytes:
		return cli.Usage("--query-memory", "want at least %v", units.Bytes(minQueryMemoryBytes))
	case f.config.Query.Concurrency <= 0:
		return cli.Usage("--query-concurrency", "want a positive number")
	case f.config.DeletedBytes == 0:
		return cli.Usage("--deleted-size", "want a positive size")
	case f.config.Rescan < 0:
		return cli.Usage("--rescan", "want a positive duration, or 0")
	case f.config.Rescan == 0:
		f.config.Rescan = -1
	}
	f.config.Logger = log
	// The service is ready after the first attempt, unless that shows that it cannot work. An
	// outage is no such reason, and no part of the watchdog's check: a restart would not help.
	var ready sync.Once
	stopWatchdog := func() {}
	defer func() { stopWatchdog() }()
	f.config.Connect = func(ctx context.Context) (*admin.Client, error) {
		client, err := f.connect(ctx, servers, log)
		if kind := cfs.KindOf(err); kind != cfs.Usage && kind != cfs.Denied {
			ready.Do(func() { stopWatchdog = cli.NotifyReady(cmd.Context(), log, func(context.Context) error { return nil }) })
		}
		return client, err
	}
	s, err := mgmt.New(f.config)
	if err != nil {
		return err
	}
	f.announce(cmd.OutOrStdout(), s.URL())
	return s.Run(cmd.Context())
}

// announce prints how to log in. It prints no token, because the output usually goes to a log.
func (f *mgmtFlags) announce(w io.Writer, url string) {
	fmt.Fprintf(w, "dashboard: %s\n", url)
	switch f.config.Socket {
	case "":
	case mgmt.DefaultSocket:
		fmt.Fprintln(w, `To get a URL that logs in, run "cfs mgmt login".`)
	default:
		fmt.Fprintf(w, "To get a URL that logs in, run \"cfs mgmt login --api unix:%s\".\n", f.config.Socket)
	}
}

// connect finds this machine's identity, and keeps it renewed until ctx ends.
func (f *mgmtFlags) connect(ctx context.Context, servers []string, log *slog.Logger) (*admin.Client, error) {
	opening, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	store, err := f.identity.Open(opening, servers, "", log)
	if err != nil {
		return nil, err
	}
	if store != nil && store.Identity() != nil {
		switch role := store.Identity().Who.Role; role {
		case cfs.RoleAdmin, cfs.RoleStorage:
			go clientcmd.KeepIdentity(ctx, store, func() []string { return servers }, log)
		default:
			return nil, cfs.Errorf("identity directory "+store.Dir(), cfs.Denied,
				`the certificate has the role %s; pass a --token from "cfs admin token create --role admin"`, role)
		}
	}
	client, err := admin.New(admin.Config{Servers: servers, TLS: identity.TLS(store), Name: wire.ManagementName + pki.ThisMachine(), Timeout: f.timeout})
	if err != nil || store != nil {
		return client, err
	}
	// Without a certificate, a refusal is permanent. Any other error may be an outage.
	probing, cancel := context.WithTimeout(ctx, plainProbeTimeout)
	defer cancel()
	if _, err := client.Jobs(probing); cfs.KindOf(err) == cfs.Denied {
		_ = client.Close() // It has no connection.
		return nil, fmt.Errorf(`%w; pass a --token from "cfs admin token create --role admin"`, err)
	}
	return client, nil
}
