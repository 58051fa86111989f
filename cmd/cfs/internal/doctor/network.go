package doctor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire"
)

const (
	networkCheck = "data-network"
	// networkTimeout bounds the connections of that check.
	networkTimeout = 5 * time.Second
)

// CheckNetwork adds the interfaces that the mount's file data takes. It connects to the mount's
// servers with this machine's identity.
func (r *Report) CheckNetwork(ctx context.Context, id *clientcmd.Identity) {
	ctx, cancel := context.WithTimeout(ctx, networkTimeout)
	defer cancel()
	route, err := findRoute(ctx, r.source, id)
	if err != nil {
		r.Mount = append(r.Mount, Check{networkCheck, unknown, printable.Error(err), "run as root, with the mount's --identity-dir or --tls"})
		return
	}
	r.Mount = append(r.Mount, checkRoute(route))
}

func findRoute(ctx context.Context, source string, id *clientcmd.Identity) (clientcmd.DataRoute, error) {
	// The source is SERVERS:/PATH, and the path of a server's socket has that separator too.
	const socket = "unix:/"
	list, _, _ := strings.Cut(strings.ReplaceAll(source, socket, "\x00"), ":/")
	servers, err := hostport.ParseList(strings.ReplaceAll(list, "\x00", socket), hostport.ServerPort)
	if err != nil {
		return clientcmd.DataRoute{}, fmt.Errorf("the mount's source does not name its servers: %w", err)
	}
	store, err := id.Open(ctx, servers, "", nil)
	if err != nil {
		return clientcmd.DataRoute{}, err
	}
	return clientcmd.FindDataRoute(ctx, wire.DialConfig{Hello: wire.Identity{Name: "cfs doctor"}, TLS: identity.TLS(store)}, servers)
}

func checkRoute(route clientcmd.DataRoute) Check {
	detail := "file data takes " + wire.DescribeInterfaces(route.Paths)
	switch {
	case route.Diverted():
		return Check{networkCheck, off, detail + ", but the mount was given servers on " + wire.DescribeInterfaces(route.Given),
			"start the servers with --networks, and name the fast subnets"}
	case route.Named():
		detail += ", in the servers' --networks"
	}
	return Check{networkCheck, on, detail, ""}
}
