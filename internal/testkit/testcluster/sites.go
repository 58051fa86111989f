package testcluster

import (
	"context"
	"net/netip"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/replication/conduit"
)

const conduitSecret = "the secret of a conduit in a test"

// Pair connects two clusters through a new conduit, and waits for the initial sync. The second must
// be empty. Pair restarts all servers, to give them their site names and the conduit's address. It
// returns the conduit's host, which stops with the first cluster.
func Pair(ctx context.Context, first, second *Cluster) (*Host, error) {
	h, err := first.newHost()
	if err != nil {
		return nil, err
	}
	addr, err := h.reserveAddr()
	if err != nil {
		return nil, err
	}
	at := netip.MustParseAddrPort(addr)
	relay, err := conduit.Start(conduit.Config{
		Secret: conduitSecret, Bind: at.Addr().String(), Network: h.Network(), Logger: first.log.With("at", "conduit"),
		Sites: [2]conduit.Site{{Name: first.Options.Name, Port: int(at.Port())}, {Name: second.Options.Name, Port: int(at.Port())}},
	})
	if err != nil {
		return nil, err
	}
	first.atClose(func() error { relay.Close(); return nil })
	pairing := &admin.Pairing{}
	for _, c := range []*Cluster{first, second} {
		for _, s := range c.Servers {
			s.Config.SiteName, s.Config.ReplicationTarget = c.Options.Name, addr
			s.Start()
		}
		if _, err := c.Await(ctx, func(s *admin.Status) bool { return s.Health.State == admin.Healthy }); err != nil {
			return nil, err
		}
		token, err := conduit.Token(conduitSecret, c.Options.Name)
		if err != nil {
			return nil, err
		}
		if pairing, err = c.Admin.Pair(ctx, admin.PairOptions{ConduitToken: token, Token: pairing.Token}); err != nil {
			return nil, err
		}
	}
	_, err = second.Admin.WaitForReplication(ctx, timeout, func(admin.Progress) {})
	return h, err
}
