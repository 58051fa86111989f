package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/nfscmd"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/internal/scrape"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/node"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// nfsStateRoot holds the default state directories, one for each listen address.
const nfsStateRoot = identity.DefaultRoot + "/nfs-state"

// nfsFlags are the values of "cfs nfs".
type nfsFlags struct {
	gateway    nfscmd.Flags
	identity   identityFlags
	servers    []string
	clusterID  string
	stateDir   string
	metrics    string
	logLevel   string
	timeout    time.Duration
	readMemory units.Bytes
	trace      cli.OnOff
}

func newNFSCmd() *cobra.Command {
	f := &nfsFlags{identity: identityFlags{gateway: true}, readMemory: defaultReadMemory(), trace: true}
	cmd := &cobra.Command{
		Use:   "nfs --server HOST[:PORT][,HOST[:PORT]..] --export EXPORT",
		Short: "serve directories of the cluster over NFSv3, NFSv4.1 and pNFS",
		Long: `Runs an NFS gateway until SIGINT or SIGTERM. The first start on a machine needs a token from
"cfs admin token create --role gateway" in --token or CFS_TOKEN.

An export is a directory of the cluster followed by its clients, as in exports(5). A client is an
IP address, a network, localhost or *. Without clients, an export serves only loopback addresses.
Options follow a client in parentheses, or follow the path and apply to all of its clients:

  ro, rw (default)
  root_squash (default), no_root_squash, all_squash, anonuid=N, anongid=N
  secure: accept only source ports below 1024; insecure (default)
  resolve_groups: look up a user's groups on the gateway, for more than 16 groups

"cfs server --export" runs the same gateway inside a server.`,
		Example: `  cfs nfs --server storage-1 --export /data
  cfs nfs --server storage-1 --export '/data(secure) 10.0.0.0/24 10.0.1.7(ro)' --export '/pub *(ro)'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	fl := cmd.Flags()
	f.gateway.Add(fl, "")
	f.identity.add(fl)
	f.identity.addToken(fl)
	fl.Lookup("identity-dir").Usage = "directory of the gateway's certificate and key (default: " + identity.DefaultRoot + "/CLUSTER-gateway)"
	fl.StringSliceVar(&f.servers, "server", nil, "servers, each HOST[:PORT] or unix:PATH; one that responds is enough")
	fl.StringVar(&f.clusterID, "cluster-id", "", "fail unless the servers belong to this cluster")
	fl.StringVar(&f.stateDir, "state-dir", "", "directory for the list of clients that may reclaim locks after a restart (default: "+nfsStateRoot+"/LISTEN)")
	fl.StringVar(&f.metrics, "metrics", "", "HOST[:PORT] for /metrics (default: none)")
	fl.StringVar(&f.logLevel, "log-level", "info", "debug, info, warn or error")
	fl.DurationVar(&f.timeout, timeoutFlag, defaultTimeout, "how long to wait for the cluster at the start")
	fl.Var(&f.readMemory, "read-memory", "size of the in-memory stripe cache for small reads; 0 disables it")
	fl.Var(&f.trace, "trace", "record operation latencies for \"cfs admin trace\"")
	// They fail only for an unknown flag.
	_ = cmd.MarkFlagRequired("server")
	_ = cmd.MarkFlagRequired("export")
	return cmd
}

func (f *nfsFlags) check() error {
	switch {
	case len(f.servers) == 0:
		return cli.Usage("--server", "the list is empty")
	case !f.gateway.Enabled():
		return cli.Usage("--export", "the list is empty")
	case f.timeout <= 0:
		return cli.Usage("--timeout", "want a positive duration")
	}
	if f.clusterID != "" {
		if err := node.CheckClusterID(f.clusterID); err != nil {
			return err
		}
	}
	return f.gateway.Check()
}

func (f *nfsFlags) run(cmd *cobra.Command) error {
	ctx := cmd.Context()
	log, err := cli.NewLogger(cmd.ErrOrStderr(), f.logLevel)
	if err != nil {
		return err
	}
	if err := f.check(); err != nil {
		return err
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(heapBytes() + f.gateway.MemoryBytes())
	}
	reg := prometheus.NewRegistry()
	host := f.host(reg, log)
	var metrics net.Listener
	if f.metrics != "" {
		if metrics, err = wire.Listen(f.metrics); err != nil {
			return err
		}
		defer metrics.Close()
		host.MetricsAddr = metrics.Addr().String()
	}
	g, store, err := f.start(ctx, host)
	if err != nil {
		return err
	}
	if metrics != nil {
		defer scrape.Server{Registry: reg, TLS: g.Client.TLS(), Logger: log.With("part", "metrics")}.Serve(metrics)()
	}
	go keepIdentity(ctx, store, g.Client.Servers, log)
	go cli.PauseBySignal(ctx, host.Client.Traces.Pause)
	// The check does not involve the cluster: a restart during an outage would not help.
	defer cli.NotifyReady(ctx, log, func(context.Context) error { return nil })()

	<-ctx.Done()
	log.Info("stopping")
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	return g.Close(closing)
}

func (f *nfsFlags) host(reg *prometheus.Registry, log *slog.Logger) nfscmd.Host {
	h := nfscmd.Host{StateDir: f.stateDir, Registerer: reg, Client: client.Config{
		Servers: f.servers, ClusterID: f.clusterID, MemoryBytes: writtenBytes(), ReadBytes: int64(f.readMemory),
		Logger: log, WireMetrics: wire.NewMetrics(reg),
	}}
	if f.trace {
		h.Client.Traces = optrace.New(0, newestOps)
	}
	if h.StateDir == "" {
		h.StateDir = filepath.Join(nfsStateRoot, f.gateway.Listen())
	}
	return h
}

// start finds or obtains the certificate and starts the gateway. The store is nil without TLS.
func (f *nfsFlags) start(ctx context.Context, h nfscmd.Host) (*nfscmd.Gateway, *pki.Store, error) {
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	store, err := f.identity.open(ctx, f.servers, f.clusterID, h.Client.Logger)
	if err != nil {
		return nil, nil, err
	}
	if err := checkGatewayRole(store); err != nil {
		return nil, nil, err
	}
	if err := os.MkdirAll(h.StateDir, 0o700); err != nil {
		return nil, nil, cfs.Errorf("create the state directory", cfs.KindOf(err), "%w; choose another with --state-dir", err)
	}
	h.Client.TLS = tlsOf(store)
	g, err := f.gateway.Start(ctx, h)
	return g, store, explainDial(err)
}

// checkGatewayRole rejects a mount's certificate, which may not read the handle key.
func checkGatewayRole(store *pki.Store) error {
	if store == nil || store.Identity() == nil || store.Identity().Who.Role != cfs.RoleClient {
		return nil
	}
	return cfs.E("identity directory "+store.Dir(), cfs.Denied, fmt.Errorf(
		"the certificate has the role %s; enrol in an empty directory with a token from \"cfs admin token create --role gateway\"", cfs.RoleClient))
}
