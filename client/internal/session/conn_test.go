package session

import (
	"context"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/pki/pkitest"
	"github.com/claudefs/claudefs/wire"
)

// nothing answers every request with nothing.
type nothing struct{}

func (nothing) Serve(context.Context, *wire.Request) (wire.Response, error) {
	return wire.Response{}, nil
}

// TestRevokedServer checks that its connections are closed, and that new ones are refused.
func TestRevokedServer(t *testing.T) {
	ca, err := pki.NewAuthority("lab", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	ln, err := wire.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	store := pkitest.Signed(t, &ca, cfs.Principal{ClusterID: "lab", Role: cfs.RoleStorage, Node: 1}, time.Now(), 0)
	s := wire.NewServer(wire.ServerConfig{Hello: wire.Identity{ClusterID: "lab", NodeID: 1}, Handler: nothing{},
		TLS: &wire.TLS{Config: store.Config, Judge: func([]*x509.Certificate) (cfs.Principal, error) {
			return cfs.Principal{ClusterID: "lab", Role: cfs.RoleClient}, nil
		}}})
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ln) }()
	defer func() {
		s.Close()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	security := identity.TLSWithClock(pkitest.Signed(t, &ca, cfs.Principal{ClusterID: "lab", Role: cfs.RoleClient}, time.Now(), 0), time.Now)
	dial := wire.DialConfig{Hello: wire.Identity{ClusterID: "lab"}, DialTimeout: time.Minute, TLS: security}
	c := NewConn(t.Context(), Config{Servers: []string{ln.Addr().String()}, Dial: dial})
	defer c.Close()
	var conns []*wire.Conn
	for _, p := range []*wire.Pool{c.Meta, c.Data} {
		conn, err := p.Conn(t.Context(), ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
	}
	c.applyRevocations(nil, []string{strings.Repeat("0", cfs.KeyDigits)})
	for _, conn := range conns {
		if _, err := conn.Call(t.Context(), wire.OpPing, nil, nil, nil, nil); err != nil {
			t.Errorf("after another was revoked: %v", err)
		}
	}
	c.applyRevocations(nil, []string{store.Identity().Who.Key})
	for i, p := range []*wire.Pool{c.Meta, c.Data} {
		<-conns[i].Done()
		if _, err := p.Conn(t.Context(), ln.Addr().String()); cfs.KindOf(err) != cfs.Denied || !strings.Contains(err.Error(), "it was revoked") {
			t.Errorf("the server that was revoked: %v", err)
		}
	}
	if (&Conn{}).TLS() != nil {
		t.Error("without certificates there is nothing to look at")
	}
}
