package main

import (
	"cmp"
	"context"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/cmd/internal/nfscmd"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/node"
)

// nfsStateRoot holds the default state directories, one for each listen address.
const nfsStateRoot = identity.DefaultRoot + "/nfs-state"

// nfsFlags are the values of "cfs nfs".
type nfsFlags struct {
	process  clientcmd.Gateway
	gateway  nfscmd.Flags
	stateDir string
}

func newNFSCmd() *cobra.Command {
	f := new(nfsFlags)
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
  secure (default): accept only source ports below 1024, which need privileges on the client
  insecure: accept any port, so every user of a client can act as any other
  resolve_groups: look up a user's groups on the gateway, for more than 16 groups

With --service, several machines run the same gateway, and keepalived moves the address in --listen
between them. The one that has the address serves, and its clients keep their locks.

If the exports come from a configuration file, SIGHUP reloads them.
"cfs server --export" runs the same gateway inside a server.`,
		Example: `  cfs nfs --server storage-1 --export /data
  cfs nfs --server storage-1 --export '/data 10.0.0.0/24 10.0.1.7(ro)' --export '/pub *(ro)'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	fl := cmd.Flags()
	f.gateway.Add(fl, "")
	f.process.Add(cmd)
	fl.StringVar(&f.stateDir, "state-dir", "", "directory for the list of clients that may reclaim locks after a restart (default: "+nfsStateRoot+"/LISTEN)")
	_ = cmd.MarkFlagRequired("export") // It fails only for an unknown flag.
	return cmd
}

func (f *nfsFlags) run(cmd *cobra.Command) error {
	if !f.gateway.Enabled() {
		return cli.Usage("--export", "the list is empty")
	}
	if id := f.process.ClusterID; id != "" {
		if err := node.CheckClusterID(id); err != nil {
			return err
		}
	}
	if err := f.gateway.Check(); err != nil {
		return err
	}
	if f.gateway.HasService() && f.stateDir != "" {
		return cli.Usage("--state-dir", "a gateway with --service keeps its records in the cluster")
	}
	f.gateway.EnableReload(cmd)
	return f.process.Run(cmd, f.gateway.MemoryBytes(), f.start)
}

func (f *nfsFlags) start(ctx context.Context, h clientcmd.Host) (*client.Client, func(context.Context) error, error) {
	var dir string
	if !f.gateway.HasService() {
		dir = cmp.Or(f.stateDir, filepath.Join(nfsStateRoot, f.gateway.Listen()))
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, nil, cfs.Errorf("create the state directory", cfs.KindOf(err), "%w; choose another with --state-dir", err)
		}
	}
	g, err := f.gateway.Start(ctx, nfscmd.Host{Host: h, StateDir: dir})
	if err != nil {
		return nil, nil, err
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	go f.gateway.ServeReloads(running, g, h.Client.Logger)
	return g.Client, func(ctx context.Context) error {
		stop()
		return g.Close(ctx)
	}, nil
}
