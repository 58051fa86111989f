package mountd

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/wire"
)

// routeTimeout bounds the check of the data's route.
const routeTimeout = 15 * time.Second

// logDataRoute says if file data takes another interface than the one to the given servers. It
// connects only if the addresses suggest that.
func (d *Daemon) logDataRoute(ctx context.Context, cl *client.Client) {
	ctx, cancel := context.WithTimeout(ctx, routeTimeout)
	defer cancel()
	if !clientcmd.PlainDataRoute(ctx, d.cfg.Servers, cl.NodeAddrs()).Diverted() {
		return
	}
	dial := wire.DialConfig{Hello: wire.Identity{ClusterID: cl.ClusterID(), Name: "cfs mount"}, TLS: cl.TLS()}
	route, err := clientcmd.FindDataRoute(ctx, dial, d.cfg.Servers)
	switch {
	case err != nil: // The client logs an outage.
	case route.Diverted():
		d.log.Warn("file data takes another network than the one to the given servers; to choose it, set --networks on the servers",
			"data", wire.DescribeInterfaces(route.Paths), "given", wire.DescribeInterfaces(route.Given))
	default:
		d.log.Info("file data takes the servers' named networks", "data", wire.DescribeInterfaces(route.Paths))
	}
}
