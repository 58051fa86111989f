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
	return PairWithIDMap(ctx, first, second, nil)
}

// PairWithIDMap is Pair with the content of an ID map file, or nil.
func PairWithIDMap(ctx context.Context, first, second *Cluster, idMap []byte) (*Host, error) {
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
	if err := first.restartAsSite(ctx, addr); err != nil {
		return nil, err
	}
	return h, second.joinSite(ctx, first, admin.PairOptions{IDMap: idMap})
}

// ReplacePeer pairs a site with an empty cluster that has the name of its lost peer, and waits for
// the sync. The new site is read-only.
func ReplacePeer(ctx context.Context, survivor, rebuilt *Cluster, idMap []byte) error {
	return rebuilt.joinSite(ctx, survivor, admin.PairOptions{IDMap: idMap, Replace: true})
}

// restartAsSite gives the servers their site name and the conduit's address.
func (c *Cluster) restartAsSite(ctx context.Context, conduitAddr string) error {
	for _, s := range c.Servers {
		s.Config.SiteName, s.Config.ReplicationTarget = c.Options.Name, conduitAddr
		s.Start()
	}
	_, err := c.Await(ctx, func(s *admin.Status) bool { return s.Health.State == admin.Healthy })
	return err
}

// joinSite makes a pairing token at the peer, joins it, and waits for the initial sync.
func (c *Cluster) joinSite(ctx context.Context, peer *Cluster, invitation admin.PairOptions) error {
	pairing, err := peer.pair(ctx, invitation)
	if err != nil {
		return err
	}
	if err := c.restartAsSite(ctx, peer.Servers[0].Config.ReplicationTarget); err != nil {
		return err
	}
	if _, err := c.pair(ctx, admin.PairOptions{Token: pairing.Token, IDMap: invitation.IDMap, ReadOnly: invitation.Replace}); err != nil {
		return err
	}
	_, err = c.Admin.WaitForReplication(ctx, timeout, func(admin.Progress) {})
	return err
}

func (c *Cluster) pair(ctx context.Context, opt admin.PairOptions) (_ *admin.Pairing, err error) {
	if opt.ConduitToken, err = conduit.Token(conduitSecret, c.Options.Name); err != nil {
		return nil, err
	}
	return c.Admin.Pair(ctx, opt)
}
