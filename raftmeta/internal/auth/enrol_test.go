package auth

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestEnrolment(t *testing.T) {
	log := controltest.New(t)
	s := New(log, Config{ClusterID: "test", Time: clustertime.New(time.Now).Read, Logger: slog.New(slog.DiscardHandler)})
	ca, err := pki.NewAuthority(s.cfg.ClusterID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	log.MustCommit(cfs.Op{Kind: cfs.OpSetCA, CA: ca},
		cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: 5, Addr: "n5:1", State: cfs.StateUp}},
		cfs.Op{Kind: cfs.OpSetNode, Node: cfs.Node{ID: 6, Addr: "n6:1", State: cfs.StateOut}})
	newKey := func() (der []byte, id string) {
		t.Helper()
		store, err := pki.OpenStore(t.TempDir())
		if err == nil {
			der, err = store.PublicKey()
		}
		if err == nil {
			id, err = pki.KeyID(der)
		}
		if err != nil {
			t.Fatal(err)
		}
		return der, id
	}
	enrol := func(p *wire.Peer, m *wirepb.Enrol) error {
		t.Helper()
		body, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		_, err = s.ServeEnrol(t.Context(), &wire.Request{Op: wire.OpEnrol, Body: body, Peer: p})
		return err
	}
	want := func(what string, err error, kind cfs.Kind, why string) {
		t.Helper()
		if cfs.KindOf(err) != kind || why != "" && !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v, want %v %q", what, err, kind, why)
		}
	}
	tokenOf := func(role cfs.Role) string {
		t.Helper()
		reply, err := s.CreateToken(t.Context(), nil, &wirepb.Admin{Role: uint32(role)})
		if err != nil {
			t.Fatal(err)
		}
		return reply.Token
	}
	key, id := newKey()
	other, otherID := newKey()
	storage := tokenOf(cfs.RoleStorage)
	for _, bad := range []struct {
		node uint32
		why  string
	}{{0, "1 to 65535"}, {1, "cfs admin voter remove 1"}, {5, "is up"}} {
		want("an unavailable node ID", enrol(&wire.Peer{}, &wirepb.Enrol{Token: storage, PublicKey: key, NodeId: bad.node}), map[bool]cfs.Kind{true: cfs.Invalid, false: cfs.Conflict}[bad.node == 0], bad.why)
	}
	want("a server", enrol(&wire.Peer{}, &wirepb.Enrol{Token: storage, PublicKey: key, NodeId: 4, Name: "host\nname"}), cfs.KindOK, "")
	want("its token again", enrol(&wire.Peer{}, &wirepb.Enrol{Token: storage, PublicKey: key, NodeId: 4}), cfs.Denied, "already used")
	want("the ID of a node that is out", enrol(&wire.Peer{}, &wirepb.Enrol{Token: tokenOf(cfs.RoleStorage), PublicKey: other, NodeId: 6}), cfs.KindOK, "")
	if k := control.FindNode(s.log.Map(), 4); k == nil || k.State != cfs.StateDown {
		t.Errorf("the new node is not in the map: %+v", k)
	}
	a, err := control.Query(log, &cfs.Query{Kind: cfs.QueryEnrolled})
	if err != nil {
		t.Fatal(err)
	}
	found := false
	for _, k := range a.Enrolled {
		found = found || k.Key == id && k.Role == cfs.RoleStorage && k.Node == 4 && k.Name == "host?name"
	}
	if !found || len(a.Enrolled) != 2 {
		t.Errorf("enrolled keys = %+v", a.Enrolled)
	}

	server := &wire.Peer{Role: cfs.RoleStorage, Certified: 4, Key: id}
	want("a renewal", enrol(server, &wirepb.Enrol{PublicKey: key}), cfs.KindOK, "")
	want("a renewal for another key", enrol(server, &wirepb.Enrol{PublicKey: other}), cfs.Denied, "own key")
	want("a renewal without a certificate", enrol(&wire.Peer{}, &wirepb.Enrol{PublicKey: key}), cfs.Denied, "needs a token")
	want("a renewal of a server that was removed", enrol(&wire.Peer{Role: cfs.RoleStorage, Certified: 9, Key: otherID}, &wirepb.Enrol{PublicKey: other}), cfs.Denied, "join it with a token")

	if _, err := s.log.Propose(t.Context(), cfs.Op{Kind: cfs.OpRevoke, Name: id}); err != nil {
		t.Fatal(err)
	}
	want("a renewal of a key that was revoked", enrol(server, &wirepb.Enrol{PublicKey: key}), cfs.Denied, "revoked")
	late := tokenOf(cfs.RoleClient)
	want("a token for the revoked key", enrol(&wire.Peer{}, &wirepb.Enrol{Token: late, PublicKey: key}), cfs.Denied, "revoked")
	want("the token for another key", enrol(&wire.Peer{}, &wirepb.Enrol{Token: late, PublicKey: other}), cfs.KindOK, "")
}

func TestNoTokenIsBornExpired(t *testing.T) {
	log, clock := controltest.New(t), clustertime.New(time.Now)
	s := New(log, Config{ClusterID: "test", Time: clock.Read, Logger: slog.New(slog.DiscardHandler)})
	ca, err := pki.NewAuthority(s.cfg.ClusterID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	log.MustCommit(cfs.Op{Kind: cfs.OpSetCA, CA: ca})
	clock.SetState(time.Now().Add(8 * time.Hour).UnixNano())
	if _, err := s.CreateToken(t.Context(), nil, &wirepb.Admin{Role: uint32(cfs.RoleClient)}); cfs.KindOf(err) != cfs.Busy {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestTokenFromTheSocketComesFromTheServersKey(t *testing.T) {
	log, key := controltest.New(t), strings.Repeat("a", 32)
	s := New(log, Config{ClusterID: "test", Key: func() string { return key }, Time: clustertime.New(time.Now).Read, Logger: slog.New(slog.DiscardHandler)})
	ca, err := pki.NewAuthority(s.cfg.ClusterID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	log.MustCommit(cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelDurability})
	log.MustCommit(cfs.Op{Kind: cfs.OpSetCA, CA: ca})
	if _, err := s.CreateToken(t.Context(), &wire.Peer{Role: cfs.RoleAdmin}, &wirepb.Admin{Role: uint32(cfs.RoleClient)}); err != nil {
		t.Fatal(err)
	}
	a, err := control.Query(log, &cfs.Query{Kind: cfs.QueryTokens})
	if err != nil || len(a.Tokens) != 1 || a.Tokens[0].Creator != key {
		t.Errorf("got %+v, %v; want one token from %s", a, err, key)
	}
}
