package raftmeta

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Enrolment is the leader's: it takes the token away by a command, so that none is used
// twice, and signs with the authority's key, which is part of the state.

const (
	// defaultTokenTTL and maxTokenTTL are how long a token may be used.
	defaultTokenTTL = time.Hour
	maxTokenTTL     = 30 * 24 * time.Hour
)

// Authority is the cluster's authority as this node has applied it; nil until it is recorded.
func (n *Node) Authority() (ca *cfs.CA, err error) {
	err = n.state.view(func(v kv.View) (err error) {
		ca, err = fsm.ReadCA(v)
		return err
	})
	return ca, err
}

// serveEnrol gives a peer a certificate: for a token, or for the one that it has.
func (n *Node) serveEnrol(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "enrol"
	var m wirepb.Enrol
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if !n.lead.Load().mine {
		return wire.Response{}, n.notLeader(op)
	}
	if err := n.confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	ca, err := n.Authority()
	switch {
	case err != nil:
		return wire.Response{}, err
	case ca == nil:
		return wire.Response{}, cfs.Errorf(op, cfs.Unavailable, "the cluster has no CA yet: start every seed node first")
	case ca.Off:
		return wire.Response{}, cfs.Errorf(op, cfs.Unsupported, "the cluster was created with --tls off and issues no certificates")
	}
	key, err := pki.KeyID(m.PublicKey)
	if err != nil {
		return wire.Response{}, err
	}
	if slices.Contains(n.Map().Revoked, key) {
		return wire.Response{}, cfs.Errorf(op, cfs.Denied, "key %s was revoked", key)
	}
	var who cfs.Principal
	if m.Token != "" {
		who, err = n.useToken(ctx, ca, &m, key)
	} else {
		who, err = n.renewal(r.Peer, key)
	}
	if err != nil {
		return wire.Response{}, err
	}
	cert, err := pki.Sign(ca, pki.Request{Who: who, Name: m.Name, PublicKey: m.PublicKey, Lifetime: n.cfg.CertLifetime}, n.cfg.Clock.Now())
	if err != nil {
		return wire.Response{}, err
	}
	n.log.Info("signed a certificate", "key", key, "role", who.Role.String(), "for_node", uint16(who.Node), "name", pki.MachineName(m.Name), "renewal", m.Token == "", "peer", r.Peer.Addr)
	return wire.Response{Body: &wirepb.EnrolReply{Cert: cert, Ca: ca.Cert, ClusterId: n.cfg.ClusterID}}, nil
}

// renewal says who a peer stays that renews its certificate. It is for the key that the certificate is of: the key is what
// is revoked, so that nobody gets away to another.
func (n *Node) renewal(p *wire.Peer, key string) (cfs.Principal, error) {
	const op = "enrol"
	switch {
	case p.Key == "":
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "the cluster has already formed, so a machine without a certificate needs a token from \"cfs admin token create\"")
	case p.Key != key:
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "a renewal must keep the certificate's own key %s; enrolling key %s needs a token", p.Key, key)
	case p.Role == cfs.RoleStorage && !n.Knows(p.Certified):
		return cfs.Principal{}, control.UnknownNode(op, p.Certified)
	}
	return cfs.Principal{ClusterID: n.cfg.ClusterID, Role: p.Role, Node: p.Certified}, nil
}

// useToken spends a token, and says whom it makes the peer. What is wrong with the request
// besides is said before: a token is spent for nothing only where the reply is lost.
func (n *Node) useToken(ctx context.Context, ca *cfs.CA, m *wirepb.Enrol, key string) (cfs.Principal, error) {
	const op = "enrol"
	unusable := cfs.Errorf(op, cfs.Denied, "the token is unknown, was already used, or has expired")
	t, err := pki.ParseToken(m.Token)
	if err != nil {
		return cfs.Principal{}, err
	}
	var known *cfs.Token
	err = n.state.view(func(v kv.View) (err error) {
		known, err = fsm.ReadToken(v, t.ID)
		return err
	})
	if err != nil {
		return cfs.Principal{}, err
	}
	if known == nil {
		return cfs.Principal{}, unusable
	}
	who := cfs.Principal{ClusterID: n.cfg.ClusterID, Role: known.Role}
	if known.Role != cfs.RoleStorage && m.NodeId != 0 {
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "the token is for role %s, but a server needs role storage", known.Role)
	}
	if known.Role == cfs.RoleStorage {
		if who.Node, err = n.newcomer(m.NodeId); err != nil {
			return cfs.Principal{}, err
		}
	}
	// A key that cannot be signed is found now, at the cost of a signature that is thrown away.
	if _, err := pki.Sign(ca, pki.Request{Who: who, Name: m.Name, PublicKey: m.PublicKey}, n.cfg.Clock.Now()); err != nil {
		return cfs.Principal{}, err
	}
	reply, err := n.own(ctx, cfs.Op{Kind: cfs.OpUseToken, Token: cfs.Token{ID: t.ID, Hash: t.Hash()},
		Enrolled: cfs.Enrolled{Key: key, Node: who.Node, Name: pki.MachineName(m.Name)}})
	if err != nil {
		return cfs.Principal{}, err
	}
	if reply.Kind != cfs.KindOK {
		return cfs.Principal{}, unusable
	}
	return who, nil
}

// newcomer checks the number of a server that enrols: one that serves, or votes, cannot be anybody else. That of one
// that is gone may be taken by a server with its devices.
func (n *Node) newcomer(id uint32) (cfs.NodeID, error) {
	const op = "enrol"
	if id == 0 || id > 1<<16-1 {
		return 0, cfs.Errorf(op, cfs.Invalid, "invalid node ID %d: want 1 to 65535", id)
	}
	known := control.FindNode(n.Map(), cfs.NodeID(id))
	switch {
	case n.roster.Load().Find(cfs.NodeID(id)) != nil:
		return 0, cfs.Errorf(op, cfs.Conflict, "node %d is a voter: run \"cfs admin voter remove %d\" first", id, id)
	case known != nil && known.State != cfs.StateDown && known.State != cfs.StateOut:
		return 0, cfs.Errorf(op, cfs.Conflict, "node %d already exists and is %s: choose another ID, or stop that server first", id, known.State)
	}
	return cfs.NodeID(id), nil
}

// identityVerb carries out an administrator's change of who is trusted; nil for another verb.
func (n *Node) identityVerb(v wire.Verb) func(context.Context, *wirepb.Admin) (*wirepb.AdminReply, error) {
	switch v {
	case wire.VerbTokenCreate:
		return n.createToken
	case wire.VerbTokenRemove:
		return n.removeToken
	case wire.VerbRevoke:
		return n.revoke
	}
	return nil
}

func (n *Node) createToken(ctx context.Context, m *wirepb.Admin) (*wirepb.AdminReply, error) {
	const op = "token create"
	role, ttl := cfs.Role(m.Role), defaultTokenTTL
	if m.TtlMs != 0 {
		ttl = time.Duration(min(m.TtlMs, uint64(maxTokenTTL/time.Millisecond)+1)) * time.Millisecond
	}
	switch {
	case m.Role < uint32(cfs.RoleStorage) || m.Role > uint32(cfs.MaxRole):
		return nil, cfs.Errorf("", cfs.Invalid, "invalid role %d: want storage, client, gateway, admin or monitor", m.Role)
	case ttl > maxTokenTTL:
		return nil, cfs.Errorf("", cfs.Invalid, "a token's lifetime must not exceed %d days", maxTokenTTL/(24*time.Hour))
	}
	if err := n.confirm(ctx, op); err != nil {
		return nil, err
	}
	ca, err := n.Authority()
	switch {
	case err != nil:
		return nil, err
	case ca == nil:
		return nil, cfs.Errorf("", cfs.Unavailable, "the cluster has no CA yet: start every seed node first")
	case ca.Off:
		return nil, cfs.Errorf("", cfs.Unsupported, "the cluster was created with --tls off and needs no tokens")
	}
	expires := n.cfg.Clock.Now().Add(ttl)
	t, kept, err := pki.NewToken(ca, role, expires)
	if err != nil {
		return nil, err
	}
	if err := control.CommitAs(ctx, n.raftLog, op, cfs.Op{Kind: cfs.OpAddToken, Token: kept}); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("created token %s with role %s, valid until %s", t.ID, role, expires.UTC().Format(time.RFC3339))
	n.log.Info("admin command executed", "result", text)
	return &wirepb.AdminReply{Text: text, Token: t.String()}, nil
}

func (n *Node) removeToken(ctx context.Context, m *wirepb.Admin) (*wirepb.AdminReply, error) {
	switch err := control.CommitAs(ctx, n.raftLog, "token remove", cfs.Op{Kind: cfs.OpUseToken, Token: cfs.Token{ID: m.Text}}); {
	case cfs.KindOf(err) == cfs.NotFound:
		return nil, cfs.Errorf("", cfs.NotFound, `no unused token has the ID %q: see "cfs admin token list"`, m.Text)
	case err != nil:
		return nil, err
	}
	return &wirepb.AdminReply{Text: fmt.Sprintf("removed token %s", m.Text)}, nil
}

func (n *Node) revoke(ctx context.Context, m *wirepb.Admin) (*wirepb.AdminReply, error) {
	if err := control.CommitAs(ctx, n.raftLog, "revoke", cfs.Op{Kind: cfs.OpRevoke, Name: string(m.Text)}); err != nil {
		return nil, err
	}
	n.log.Info("admin command executed", "result", "revoked key "+m.Text)
	return &wirepb.AdminReply{Text: fmt.Sprintf("revoked key %s and all its certificates", m.Text)}, nil
}
