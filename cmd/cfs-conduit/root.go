package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/replication/conduit"
	"github.com/claudefs/claudefs/wire"
)

// Default ports.
const (
	relayPort   = 9401
	metricsPort = 9402
)

const help = `Relays replication traffic between two sites until SIGINT or SIGTERM. The servers of both sites
dial out to it with --replication-target. The sites encrypt their traffic end to end, so the conduit
cannot read or change it.

NAME:PORT admits the site whose --site-id is NAME on that port. The two sites are treated alike, and
may share a port. Each needs its token from "cfs-conduit token NAME" once.

The conduit keeps nothing but a secret, which it creates on first use. A replacement with the same
secret and address needs no change at the sites.`

type flags struct {
	local, remote siteFlag
	bind          string
	listen        listenFlag
	logLevel      string
	secret        secretFlags
}

// newRoot returns the command.
func newRoot() *cobra.Command {
	f := new(flags)
	cmd := &cobra.Command{
		Use:   "cfs-conduit --site-local NAME[:PORT] --site-remote NAME[:PORT]",
		Short: "relay replication traffic between two ClaudeFS sites",
		Long:  help,
		Example: `  cfs-conduit --site-local site-a:9401 --site-remote site-b:9401 --listen 0.0.0.0:9402
  cfs-conduit token site-a`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	fl := cmd.Flags()
	fl.Var(&f.local, "site-local", "one site and its port (default port: 9401)")
	fl.Var(&f.remote, "site-remote", "the other site and its port")
	fl.StringVar(&f.bind, "bind", "", "host or IP address of the sites' ports (default: all addresses)")
	fl.Var(&f.listen, "listen", "address for /healthz and /metrics over HTTP, or off (default: port 9402 of --bind)")
	fl.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	f.secret.add(cmd.PersistentFlags())
	cmd.AddCommand(newToken(&f.secret))
	return cmd
}

// check validates the flags before the secret is created, and sets the defaults.
func (f *flags) check() error {
	f.bind = strings.Trim(f.bind, "[]")
	f.listen = cmp.Or(f.listen, listenFlag(net.JoinHostPort(f.bind, strconv.Itoa(metricsPort))))
	_, port, _ := net.SplitHostPort(string(f.listen))
	switch {
	case f.local.Name == "" || f.remote.Name == "":
		return cli.Usage("--site-local, --site-remote", "both are required, as in --site-local site-a:9401 --site-remote site-b:9401")
	case f.local.Name == f.remote.Name:
		return cli.Usage("--site-local, --site-remote", "both sites have the same site id %q: give each its own", f.local.Name)
	case strings.Contains(f.bind, ":") && net.ParseIP(f.bind) == nil:
		return cli.Usage("--bind", "invalid host %q: want a name or an IP address, without a port", f.bind)
	case port != "0" && (port == strconv.Itoa(f.local.Port) || port == strconv.Itoa(f.remote.Port)):
		return cli.Usage("--listen", "port %s is a site's: health and metrics need their own", port)
	}
	return nil
}

func (f *flags) run(cmd *cobra.Command) error {
	log, err := cli.NewLogger(cmd.ErrOrStderr(), f.logLevel)
	if err = cmp.Or(err, f.check()); err != nil {
		return err
	}
	secret, err := f.secret.load(cmd, func(path string) { log.Info("created a new secret", "file", path) })
	if err != nil {
		return err
	}
	// A refusal would stop a conduit whose sites were paired with this secret.
	if info, err := os.Stat(secret); err == nil && !info.IsDir() {
		log.Warn("--secret: the secret is the path of a file, which is easy to guess: write @ before the path, and pair the sites again")
	}
	registry := prometheus.NewRegistry()
	c, err := conduit.Start(conduit.Config{
		Secret: secret, Sites: [2]conduit.Site{f.local.Site, f.remote.Site}, Bind: f.bind, Logger: log, Registerer: registry,
	})
	if err != nil {
		return err
	}
	defer c.Close()
	listen := string(f.listen)
	if listen != "off" {
		ln, err := wire.Listen(listen)
		if err != nil {
			return err
		}
		listen = ln.Addr().String()
		// The conduit is healthy without its sites: a load balancer must let them reach it.
		defer scrape.Server{Registry: registry, Healthy: cmd.Context().Err, Logger: log}.Serve(ln)()
	}
	log.Info("relaying", "site_local", f.local.Name, "local_addr", c.Addr(f.local.Name),
		"site_remote", f.remote.Name, "remote_addr", c.Addr(f.remote.Name), "listen", listen)
	defer cli.NotifyReady(cmd.Context(), log, func(context.Context) error {
		_, err := registry.Gather() // This takes the relay's lock.
		return err
	})()
	<-cmd.Context().Done()
	return nil
}

// siteFlag is a flag of the form NAME[:PORT].
type siteFlag struct{ conduit.Site }

// Set implements pflag.Value.
func (f *siteFlag) Set(text string) error {
	name, port, hasPort := strings.Cut(strings.TrimSpace(text), ":")
	f.Site = conduit.Site{Name: name, Port: relayPort}
	if hasPort {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil {
			return fmt.Errorf("invalid site %q: want NAME:PORT with a port up to 65535, such as site-a:9401", text)
		}
		f.Port = int(n)
	}
	return f.Validate()
}

// String implements pflag.Value.
func (f *siteFlag) String() string {
	if f.Name == "" {
		return ""
	}
	return f.Name + ":" + strconv.Itoa(f.Port)
}

// Type implements pflag.Value.
func (*siteFlag) Type() string { return "NAME[:PORT]" }

// listenFlag is an address or "off". A string flag of that name would get a server's default port.
type listenFlag string

// Set implements pflag.Value.
func (f *listenFlag) Set(text string) (err error) {
	if text != "off" {
		text, err = hostport.Parse(text, metricsPort)
	}
	*f = listenFlag(text)
	return err
}

// String implements pflag.Value.
func (f *listenFlag) String() string { return string(*f) }

// Type implements pflag.Value.
func (*listenFlag) Type() string { return "HOST[:PORT]" }
