package clientcmd

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/resolver"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

const (
	// CloseTimeout bounds the final commit of a daemon that has been told to stop.
	CloseTimeout = time.Minute
	// RecentTraces is the number of recent operations whose stages a client keeps, in about 3 MB.
	RecentTraces = 4096
)

// Host is what the surrounding process provides to a gateway.
type Host struct {
	// Client configures the session with the cluster. Its Logger must be set, and its Name is not.
	Client client.Config
	// Registerer receives the gateway's metrics after a successful start.
	Registerer prometheus.Registerer
	// MetricsAddr is the HOST:PORT at which the process serves them, if it does.
	MetricsAddr string
}

// Announce makes "cfs admin status" list a gateway, and returns the address that it shows.
func (h *Host) Announce(ctx context.Context, c *client.Client, protocol, host string, port int) (string, error) {
	self := h.Describe(protocol, host, port)
	return self.Addr, c.Announce(ctx, self)
}

// Describe returns the announcement of a gateway.
func (h *Host) Describe(protocol, host string, port int) cfs.Gateway {
	self := cfs.Gateway{Protocol: protocol, Addr: net.JoinHostPort(host, strconv.Itoa(port)), MetricsAddr: h.MetricsAddr}
	if metricsHost, port, err := net.SplitHostPort(h.MetricsAddr); err == nil && IsWildcard(metricsHost) {
		self.MetricsAddr = net.JoinHostPort(host, port)
	}
	return self
}

// IsWildcard reports whether a listener on host accepts connections to any address.
func IsWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// LocalAddress returns the IP address from which this machine reaches the servers.
func LocalAddress(ctx context.Context, servers []string) string {
	for _, server := range servers {
		// Connecting a UDP socket selects a route and sends nothing.
		conn, err := resolver.Dial(ctx, new(net.Dialer), "udp", server)
		if err != nil {
			continue
		}
		local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		_ = conn.Close()
		if !local.IsLoopback() {
			return local.WithZone("").String()
		}
	}
	return "127.0.0.1"
}

// StartFunc starts a gateway, and returns its client and a function that stops both.
type StartFunc func(context.Context, Host) (*client.Client, func(context.Context) error, error)

// Gateway holds the flags of a gateway process that do not depend on its protocol.
type Gateway struct {
	ClusterID string // empty accepts any cluster

	identity Identity
	servers  []string
	metrics  string
	logLevel string
	timeout  time.Duration
	windows  Windows
	trace    cli.OnOff
}

// Add declares the flags.
func (f *Gateway) Add(cmd *cobra.Command) {
	*f = Gateway{identity: Identity{Gateway: true, Roles: []cfs.Role{cfs.RoleGateway, cfs.RoleAdmin, cfs.RoleStorage}}, trace: true}
	fl := cmd.Flags()
	f.identity.Add(fl)
	f.identity.AddToken(fl)
	fl.Lookup("identity-dir").Usage = "directory of the gateway's certificate and key (default: " + identity.DefaultRoot + "/CLUSTER-gateway)"
	fl.StringSliceVar(&f.servers, "server", nil, "servers, each HOST[:PORT] or unix:PATH; one that responds is enough")
	fl.StringVar(&f.ClusterID, "cluster-id", "", "fail unless the servers belong to this cluster")
	fl.StringVar(&f.metrics, "metrics", "", "HOST[:PORT] for /metrics (default: none)")
	fl.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	fl.DurationVar(&f.timeout, "timeout", admin.DefaultTimeout, "how long to wait for the cluster at the start")
	f.windows.Add(fl)
	fl.Var(&f.trace, "trace", "record operation latencies for \"cfs admin trace\"")
	_ = cmd.MarkFlagRequired("server") // It fails only for an unknown flag.
}

func (f *Gateway) check() error {
	switch {
	case len(f.servers) == 0:
		return cli.Usage("--server", "the list is empty")
	case f.timeout <= 0:
		return cli.Usage("--timeout", "want a positive duration")
	}
	return f.windows.Check()
}

// Run runs a gateway until the command's context ends. bufferBytes is the memory that the gateway
// needs beside its client's.
func (f *Gateway) Run(cmd *cobra.Command, bufferBytes int64, start StartFunc) error {
	ctx := cmd.Context()
	log, err := cli.NewLogger(cmd.ErrOrStderr(), f.logLevel)
	if err != nil {
		return err
	}
	if err := f.check(); err != nil {
		return err
	}
	f.windows.LimitHeap(bufferBytes)
	reg := prometheus.NewRegistry()
	host := Host{Registerer: reg, Client: f.windows.Apply(client.Config{
		Servers: f.servers, ClusterID: f.ClusterID, Logger: log, WireMetrics: wire.NewMetrics(reg),
	})}
	if f.trace {
		host.Client.Traces = optrace.New(0, RecentTraces)
	}
	var metrics net.Listener
	if f.metrics != "" {
		if metrics, err = wire.Listen(f.metrics); err != nil {
			return err
		}
		defer metrics.Close()
		host.MetricsAddr = metrics.Addr().String()
	}
	starting, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	store, err := f.identity.Open(starting, f.servers, f.ClusterID, log)
	if err != nil {
		return err
	}
	if err := checkGatewayRole(store); err != nil {
		return err
	}
	host.Client.TLS, host.Client.Servers = identity.TLS(store), WithKnownServers(store, f.servers)
	c, stop, err := start(starting, host)
	if err != nil {
		return ExplainDial(err)
	}
	if metrics != nil {
		defer scrape.Server{Registry: reg, TLS: c.TLS(), Logger: log.With("part", "metrics")}.Serve(metrics)()
	}
	go KeepIdentity(ctx, store, c.Servers, log)
	go RememberServers(ctx, store, f.servers, c.NodeAddrs, log)
	go cli.PauseBySignal(ctx, host.Client.Traces.Pause)
	// The check does not involve the cluster: a restart during an outage would not help.
	defer cli.NotifyReady(ctx, log, func(context.Context) error { return nil })()

	<-ctx.Done()
	log.Info("stopping")
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), CloseTimeout)
	defer cancel()
	return stop(closing)
}

// checkGatewayRole rejects a mount's certificate, which may not read the keys that gateways need.
func checkGatewayRole(store *pki.Store) error {
	if store == nil || store.Identity() == nil || store.Identity().Who.Role != cfs.RoleClient {
		return nil
	}
	return cfs.E("identity directory "+store.Dir(), cfs.Denied, fmt.Errorf(
		"the certificate has the role %s; enrol in an empty directory with a token from \"cfs admin token create --role gateway\"", cfs.RoleClient))
}
