package nfs

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/vfs"
)

// The defaults of Config.
const (
	DefaultListen      = ":2049"
	DefaultMemoryBytes = rpc.DefaultMemoryBytes
)

// Export is an exported directory. Several may have the same path; only the first that lists a
// client's address applies to that client.
type Export struct {
	// Path is the absolute path of the directory in the cluster, and the path that clients mount.
	Path string
	// Clients are the addresses that may use the export. Empty means loopback only.
	Clients  []netip.Prefix
	ReadOnly bool
	// Secure admits only source ports below 1024, which need privileges on the client. Without
	// it, any user of an admitted machine can act as any other.
	Secure bool
	// Squash selects the callers who act as the anonymous user. The default is root.
	Squash vfs.Squash
	// AnonUID and AnonGID are the IDs of squashed callers. Zero means vfs.Nobody.
	AnonUID, AnonGID uint32
	// ResolveGroups replaces a caller's supplementary groups, of which NFS carries at most 16, with
	// those in the gateway's user database.
	ResolveGroups bool
}

// Config configures a gateway. Client, Key and Exports are required.
type Config struct {
	// Client is the connection to the cluster. The caller closes it after the Server. Its recorder
	// receives the gateway's traces. Locks can be reclaimed after a crash only if it has a stable
	// Name and NoExclusiveLeases.
	Client *client.Client
	// Key authenticates file handles. All gateways of a cluster use the one that
	// Client.GatewayKey returns for the purpose "nfs".
	Key     []byte
	Exports []Export
	// Listen is the TCP address. Empty means DefaultListen.
	Listen string
	// Listener, if set, is a TCP listener to use instead of Listen. A started Server closes it.
	Listener net.Listener
	// Portmap makes the gateway known on port 111, which NFSv3 clients query unless they are given
	// the ports, and always for locks. The gateway answers there itself if the port is free, and
	// otherwise registers with rpcbind.
	Portmap bool
	// StateDir holds the records of clients that may reclaim locks after a restart. If it is empty,
	// no lock is reclaimed.
	StateDir string
	// Service, if set, is one that Client has taken. It holds those records instead, so that the
	// clients of its previous gateway can reclaim their locks. The caller closes the Server when it
	// is lost.
	Service *client.Service
	// MemoryBytes bounds the buffers of requests and replies. Zero means DefaultMemoryBytes.
	MemoryBytes int64
	// LeaseTime is how long the state of a silent NFSv4.1 client is kept. Zero means the default.
	LeaseTime time.Duration
	// Gateways returns the live gateways, which are the pNFS data servers. Nil disables pNFS.
	Gateways func(context.Context) ([]cfs.Gateway, error)
	// Registerer, if set, has the claudefs_nfs_* metrics until the Server is closed.
	Registerer prometheus.Registerer
	Logger     *slog.Logger
}

func (c *Config) check() error {
	var problem string
	switch {
	case c.Client == nil:
		problem = "no client is configured"
	case len(c.Exports) == 0:
		problem = "no export is configured"
	case c.MemoryBytes < 0:
		problem = "the memory limit is negative"
	case c.LeaseTime < 0:
		problem = "the lease time is negative"
	default:
		return nil
	}
	return cfs.Errorf("start NFS gateway", cfs.Usage, "%s", problem)
}
