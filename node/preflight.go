package node

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// rejoins reports whether a seed node with an empty data directory returns to an existing cluster
// instead of founding one. A token implies an existing cluster. Without TLS there are no tokens, so
// the node rejoins if another seed knows it and no longer counts it as a member.
func (c *Config) rejoins(ctx context.Context) bool {
	if len(c.otherSeeds()) == 0 || c.check() != nil {
		return false
	}
	if c.TLS {
		return c.Token != ""
	}
	removed := func(n *wirepb.Node) bool { return cfs.NodeID(n.Id) == c.NodeID && !n.Voter && !n.Learner }
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for addr := range c.probeAll(ctx, c.otherSeeds(), nil) {
		var status wirepb.StatusReply
		if c.askStatus(ctx, addr, nil, &status) == nil && slices.ContainsFunc(status.GetMap().GetNodes(), removed) {
			return true
		}
	}
	return false
}

// otherSeeds returns the seeds without this node.
func (c *Config) otherSeeds() []string {
	if id := int(c.NodeID); id >= 1 && id <= len(c.Seeds) {
		return slices.Delete(slices.Clone(c.Seeds), id-1, id)
	}
	return c.Seeds
}

// preflight checks a joining server's flags, addresses, data directory and devices before its
// single-use token is spent. It takes the cluster ID from the seeds if the flags have none.
func (c *Config) preflight(ctx context.Context) error {
	for _, addr := range c.Join {
		if err := CheckAddr("seed", addr); err != nil {
			return err
		}
	}
	if err := c.checkLocal(); err != nil {
		return err
	}
	if c.Token == "" {
		return nil
	}
	if err := c.tryListen(); err != nil {
		return err
	}
	if err := c.learnClusterID(ctx); err != nil {
		return err
	}
	dir, err := openDataDir(c)
	if err != nil {
		return err
	}
	defer dir.abandon()
	return checkDevices(c)
}

// tryListen checks that the server can listen on all of its addresses at once.
func (c *Config) tryListen() error {
	for _, addr := range []string{c.Listen, c.Metrics, c.MetricsHTTP} {
		if addr == "" || addr == metricsHTTPOff || addr == metricsHTTPDefault {
			continue
		}
		ln, err := wire.ListenOn(c.Network, addr)
		if err != nil {
			return err
		}
		defer ln.Close()
	}
	return nil
}

// tokenJudge accepts the servers of the cluster that issued the token.
func (c *Config) tokenJudge(token pki.Token) certJudge {
	return func(certs []*x509.Certificate) (cfs.Principal, error) {
		authority, err := token.Trusts(certs)
		if err != nil {
			return cfs.Principal{}, err
		}
		return pki.Judge(certs[0], authority, "", c.now())
	}
}

// learnClusterID waits for a seed of the cluster that issued the token, and sets or verifies
// c.ClusterID.
func (c *Config) learnClusterID(ctx context.Context) error {
	token, err := pki.ParseToken(c.Token)
	if err != nil {
		return err
	}
	judge := c.tokenJudge(token)
	for deadline := time.Now().Add(enrolTimeout); ; time.Sleep(partEvery) {
		refusals := 0
		for _, addr := range c.Join {
			var peer *wire.Peer
			if peer, err = c.probe(ctx, addr, judge); err == nil {
				c.ClusterID = peer.ClusterID
				return CheckClusterID(c.ClusterID)
			}
			if kind := cfs.KindOf(err); kind == cfs.Denied || kind == cfs.WrongCluster {
				refusals++
			}
		}
		if refusals == len(c.Join) || ctx.Err() != nil || time.Now().After(deadline) {
			return cfs.E("join", cfs.KindOf(err), err)
		}
	}
}
