package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// A certificate contains the node ID, so a new server must know its ID before it enrols. It sends a
// join query for that; joinoffer.go has the other side.

// tokenPrefix distinguishes an enrolment token from the bootstrap secret.
const tokenPrefix = "cfs1."

// sortSecret treats a joining server's Token as the bootstrap secret unless it has a token's form.
func (c *Config) sortSecret() {
	if len(c.Join) > 0 && c.Token != "" && !strings.HasPrefix(strings.TrimSpace(c.Token), tokenPrefix) {
		c.BootstrapToken, c.Token = c.Token, ""
	}
}

// joinAsSeed turns the configuration of a joining server into that of a seed node, with the seed
// list of node 1. Like any seed node, it waits for node 1 until ctx ends.
func (c *Config) joinAsSeed(ctx context.Context) error {
	nonce := []byte(rand.Text())
	var ca *x509.Certificate
	judge := func(certs []*x509.Certificate) (cfs.Principal, error) {
		at := slices.IndexFunc(certs, func(cert *x509.Certificate) bool { return cert.IsCA })
		if at < 0 {
			return cfs.Principal{}, cfs.Errorf("server", cfs.Denied, "no CA certificate presented")
		}
		ca = certs[at] // The proof in the response authenticates it.
		return pki.Judge(certs[0], ca, "", c.now())
	}
	offer, err := c.queryJoin(ctx, judge, func() *wirepb.JoinQuery {
		return &wirepb.JoinQuery{Nonce: nonce, Proof: pki.SeedProof(c.BootstrapToken, ca.Raw, nonce, 0)}
	})
	if err != nil {
		return err
	}
	if !pki.SameProof(offer.Proof, pki.AuthorityProof(c.BootstrapToken, ca.Raw, nonce)) || len(offer.Seeds) == 0 {
		return cfs.Errorf("join", cfs.Denied, "the server did not prove that it knows the bootstrap secret")
	}
	c.Seeds, c.Join, c.joinedAsSeed = offer.Seeds, nil, true
	const later = `; any other server can join with a token from "cfs admin token create --role storage" once all seed nodes have started`
	if err := c.placeAmongSeeds(ctx); err != nil {
		return cfs.Errorf("", cfs.Usage, "%w%s", err, later)
	}
	if c.NodeID < 2 || int(c.NodeID) > len(c.Seeds) {
		return cfs.Errorf("join", cfs.Usage, "this server would be node %d, but the bootstrap secret admits only seed nodes 2 to %d%s", c.NodeID, len(c.Seeds), later)
	}
	return nil
}

// chooseNodeID sets the ID of a joining server that was given no number. It prefers the ID on its
// devices or in its certificate, because the server may have joined before.
func (c *Config) chooseNodeID(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, enrolTimeout)
	defer cancel()
	for _, path := range c.Devices {
		if sb, err := nvme.Probe(path); err == nil && !c.Force {
			c.NodeID = sb.Device.Node()
			return nil
		}
	}
	if dir := filepath.Join(c.DataDir, IdentityDir); pki.Exists(dir) {
		store, err := pki.OpenStore(dir)
		if err == nil {
			c.NodeID = store.Identity().Who.Node
		}
		return err
	}
	query := &wirepb.JoinQuery{Addr: cmp.Or(c.Advertise, c.Listen)}
	var judge certJudge
	if c.TLS {
		if c.Token == "" {
			return errNoCertificate
		}
		token, err := pki.ParseToken(c.Token)
		if err != nil {
			return err
		}
		query.TokenId, judge = token.ID, c.tokenJudge(token)
	}
	offer, err := c.queryJoin(ctx, judge, func() *wirepb.JoinQuery { return query })
	if err == nil && offer.NodeId <= math.MaxUint16 {
		c.NodeID = cfs.NodeID(offer.NodeId)
	}
	return err
}

// queryJoin sends a join query to the servers in c.Join until one responds or rejects it. It takes
// the cluster ID, and the site if none is configured, from the response.
func (c *Config) queryJoin(ctx context.Context, judge certJudge, query func() *wirepb.JoinQuery) (*wirepb.JoinOffer, error) {
	for try := 0; ; try++ {
		addr := c.Join[try%len(c.Join)]
		reply, err := c.sendJoinQuery(ctx, addr, judge, query)
		var remote *wire.RemoteError
		if errors.As(err, &remote) && remote.Leader != "" {
			addr = remote.Leader
			reply, err = c.sendJoinQuery(ctx, addr, judge, query)
		}
		switch kind := cfs.KindOf(err); kind {
		case cfs.KindOK:
			offer := reply.GetOffer()
			if offer == nil {
				return nil, cfs.Errorf("join through "+addr, cfs.BadRequest, "the response has no offer")
			}
			c.ClusterID = reply.ClusterId
			return offer, c.adoptSite(offer)
		case cfs.Invalid, cfs.BadRequest, cfs.Unsupported: // An older server takes it for an enrolment.
			return nil, cfs.Errorf("join through "+addr, cfs.Unsupported, "the server runs an older version: pass a storage token and a numeric --node-id")
		}
		if !wire.Transient(err) {
			return nil, err
		}
		if try == 0 && c.Logger != nil {
			c.Logger.Info("waiting for the cluster", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil, cfs.E("join", cfs.KindOf(err), err)
		case <-time.After(partEvery):
		}
	}
}

// sendJoinQuery calls query after judge has accepted the server. judge is nil if TLS is off.
func (c *Config) sendJoinQuery(ctx context.Context, addr string, judge certJudge, query func() *wirepb.JoinQuery) (*wirepb.EnrolReply, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	conn, err := c.dialAnonymously(ctx, addr, "joining server", judge)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := c.checkRequiredKey(conn.Peer()); err != nil {
		return nil, err
	}
	reply := &wirepb.EnrolReply{}
	_, err = conn.Call(ctx, wire.OpEnrol, &wirepb.Enrol{Join: query()}, nil, reply, nil)
	if remote, ok := errors.AsType[*wire.RemoteError](err); ok && remote.Kind == cfs.Denied {
		err = cfs.E("", cfs.Denied, remote) // The request's name and address add nothing.
	}
	return reply, err
}
