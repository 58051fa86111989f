package auth

import (
	"cmp"
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/timekeeper"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// ServeEnrol serves wire.OpEnrol. It issues a certificate for a token, or renews one.
func (s *Service) ServeEnrol(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "enrol"
	var m wirepb.Enrol
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if err := s.log.Confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	ca, err := control.Read(s.log, fsm.ReadCA)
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
	status, err := control.KeyStatus(s.log, key)
	switch {
	case err != nil:
		return wire.Response{}, err
	case status.Revoked:
		return wire.Response{}, cfs.Errorf(op, cfs.Denied, "key %s was revoked", key)
	}
	var principal cfs.Principal
	if m.Token != "" {
		principal, err = s.useToken(ctx, ca, r.Peer, &m, key)
	} else {
		principal, err = s.checkRenewal(r.Peer, key)
	}
	if err != nil {
		return wire.Response{}, err
	}
	// A revocation lasts from the state's highest time, so that must not lag a certificate's.
	now := s.cfg.Time().Time
	if err := timekeeper.Advance(ctx, s.log, now); err != nil {
		return wire.Response{}, err
	}
	cert, err := pki.Sign(ca, pki.Request{Who: principal, Name: m.Name, PublicKey: m.PublicKey, Lifetime: s.cfg.CertLifetime, Token: tokenOf(&m, status.Holder)}, now)
	if err != nil {
		return wire.Response{}, err
	}
	s.cfg.Logger.Info("signed a certificate", "key", key, "role", principal.Role.String(), "for_node", uint16(principal.Node), "name", pki.MachineName(m.Name), "renewal", m.Token == "", "peer", r.Peer.Addr)
	return wire.Response{Body: &wirepb.EnrolReply{Cert: cert, Ca: ca.Cert, ClusterId: s.cfg.ClusterID}}, nil
}

// tokenOf returns the ID of the token that a new certificate records, or "". Only its own machine
// acts on that, so a renewal may supply it. holder is the key's enrolment, or nil.
func tokenOf(m *wirepb.Enrol, holder *cfs.Enrolled) string {
	if t, err := pki.ParseToken(m.Token); err == nil {
		return t.ID
	}
	if pki.ValidTokenID(m.TokenId) {
		return m.TokenId
	}
	if holder != nil {
		return holder.Token
	}
	return ""
}

// checkRenewal returns the principal of a peer that renews its certificate. The key must stay the
// same, or a peer could evade its revocation.
func (s *Service) checkRenewal(p *wire.Peer, key string) (cfs.Principal, error) {
	const op = "enrol"
	switch {
	case s.wouldShorten(p):
		return cfs.Principal{}, cfs.Errorf(op, cfs.Unavailable, "the cluster's clocks may be behind, so the present certificate stays")
	case p.Key == "":
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "the cluster has already formed, so a machine without a certificate needs a token from \"cfs admin token create\"")
	case p.Key != key:
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "a renewal must keep the certificate's own key %s; enrolling key %s needs a token", p.Key, key)
	case p.Role == cfs.RoleStorage && !s.log.Roster().Knows(s.log.Map(), p.Certified):
		return cfs.Principal{}, control.UnknownNode(op, p.Certified)
	}
	return cfs.Principal{ClusterID: s.cfg.ClusterID, Role: p.Role, Node: p.Certified, Grant: p.Grant}, nil
}

// useToken consumes a token and returns the principal that it grants. It validates the request
// first, so that a token is wasted only if the reply is lost.
func (s *Service) useToken(ctx context.Context, ca *cfs.CA, p *wire.Peer, m *wirepb.Enrol, key string) (cfs.Principal, error) {
	const op = "enrol"
	unusable := cfs.Errorf(op, cfs.Denied, "the token is unknown, was already used, or has expired")
	t, err := pki.ParseToken(m.Token)
	if err != nil {
		return cfs.Principal{}, err
	}
	known, err := control.Read(s.log, func(r fsm.Reader) (*cfs.Token, error) { return fsm.ReadToken(r, t.ID) })
	if err != nil {
		return cfs.Principal{}, err
	}
	if known == nil {
		return cfs.Principal{}, unusable
	}
	principal := cfs.Principal{ClusterID: s.cfg.ClusterID, Role: known.Role, Grant: known.Grant}
	if known.Grant != 0 && p.Levels.Max < cfs.LevelTenants {
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "the token is for a grant, which client version %s does not support: install a newer version", p.Version)
	}
	if known.Role != cfs.RoleStorage && m.NodeId != 0 {
		return cfs.Principal{}, cfs.Errorf(op, cfs.Denied, "the token is for role %s, but a server needs role storage", known.Role)
	}
	if known.Role == cfs.RoleStorage {
		if principal.Node, err = s.checkNodeID(m.NodeId); err != nil {
			return cfs.Principal{}, err
		}
	}
	// A trial signature detects an unusable key before the token is consumed.
	if _, err := pki.Sign(ca, pki.Request{Who: principal, Name: m.Name, PublicKey: m.PublicKey}, s.cfg.Time().Time); err != nil {
		return cfs.Principal{}, err
	}
	reply, err := s.log.Propose(ctx, cfs.Op{Kind: cfs.OpUseToken, Token: cfs.Token{ID: t.ID, Hash: t.Hash()},
		Enrolled: cfs.Enrolled{Key: key, Node: principal.Node, Name: pki.MachineName(m.Name)}})
	if err != nil {
		return cfs.Principal{}, err
	}
	if reply.Kind != cfs.KindOK {
		return cfs.Principal{}, unusable
	}
	return principal, nil
}

// checkNodeID validates the ID of an enrolling server. It may reuse the ID of a node that is down
// or out, unless that node is a Raft member.
func (s *Service) checkNodeID(id uint32) (cfs.NodeID, error) {
	const op = "enrol"
	if id == 0 || id > 1<<16-1 {
		return 0, cfs.Errorf(op, cfs.Invalid, "invalid node ID %d: want 1 to 65535", id)
	}
	known := control.FindNode(s.log.Map(), cfs.NodeID(id))
	switch {
	case s.log.Roster().Find(cfs.NodeID(id)) != nil:
		return 0, cfs.Errorf(op, cfs.Conflict, "node %d is a voter: run \"cfs admin voter remove %d\" first", id, id)
	case known != nil && known.State != cfs.StateDown && known.State != cfs.StateOut:
		return 0, cfs.Errorf(op, cfs.Conflict, "node %d already exists and is %s: choose another ID, or stop that server first", id, known.State)
	}
	return cfs.NodeID(id), nil
}

// wouldShorten reports whether a renewal could replace a good certificate with one that is already
// expired, because the time is in doubt.
func (s *Service) wouldShorten(p *wire.Peer) bool {
	now := s.cfg.Time()
	return now.Distrust() != nil && now.Time.Add(cmp.Or(s.cfg.CertLifetime, pki.DefaultLifetime)).Unix() < p.Expires
}
