package identity

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/pki/pkitest"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

type serveFunc func(context.Context, *wire.Request) (wire.Response, error)

func (f serveFunc) Serve(ctx context.Context, r *wire.Request) (wire.Response, error) {
	return f(ctx, r)
}

// listenAs starts a server of the cluster "lab". It uses TLS unless store is nil.
func listenAs(t *testing.T, store *pki.Store, serve serveFunc) string {
	t.Helper()
	ln, err := wire.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := wire.NewServer(wire.ServerConfig{Hello: wire.Identity{ClusterID: "lab"}, Handler: serve, TLS: TLS(store)})
	go srv.Serve(ln)
	t.Cleanup(func() { srv.Close() })
	return ln.Addr().String()
}

func TestEnsureUsesTheTokenOnlyIfNeeded(t *testing.T) {
	now := time.Now()
	ca, err := pki.NewAuthority("lab", now)
	if err != nil {
		t.Fatal(err)
	}
	foreign, err := pki.NewAuthority("lab", now)
	if err != nil {
		t.Fatal(err)
	}
	token, _, err := pki.NewToken(&ca, cfs.RoleClient, now)
	if err != nil {
		t.Fatal(err)
	}
	who := cfs.Principal{ClusterID: "lab", Role: cfs.RoleClient}
	var requests atomic.Int32
	addr := listenAs(t, pkitest.Signed(t, &ca, cfs.Principal{ClusterID: "lab", Role: cfs.RoleStorage, Node: 1}, now, time.Hour), func(_ context.Context, r *wire.Request) (wire.Response, error) {
		if r.Op != wire.OpEnrol {
			return wire.Response{Body: &wirepb.Answer{}}, nil
		}
		var req wirepb.Enrol
		if err := r.Decode(&req); err != nil {
			return wire.Response{}, err
		}
		requests.Add(1)
		cert, err := pki.Sign(&ca, pki.Request{Who: who, PublicKey: req.PublicKey}, now)
		return wire.Response{Body: &wirepb.EnrolReply{Cert: cert, Ca: ca.Cert}}, err
	})
	plain := listenAs(t, nil, func(context.Context, *wire.Request) (wire.Response, error) {
		t.Error("the token was sent to a server without TLS")
		return wire.Response{}, cfs.E("", cfs.Denied, nil)
	})
	empty, err := pki.OpenStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct {
		store *pki.Store
		used  int32
	}{
		"none":                {empty, 1},
		"a good one":          {pkitest.Signed(t, &ca, who, now, time.Hour), 0},
		"an expired one":      {pkitest.Signed(t, &ca, who, now.Add(-2*time.Hour), time.Hour), 1},
		"another authority's": {pkitest.Signed(t, &foreign, who, now, time.Hour), 1},
	} {
		requests.Store(0)
		err := Ensure(t.Context(), Enrolment{Store: c.store, Servers: []string{plain, addr}, Token: token.String()})
		if id := c.store.Identity(); err != nil || requests.Load() != c.used || id == nil || id.Expired(now) || id.Who.Node != 0 {
			t.Errorf("%s: %v, the token was used %d times", what, err, requests.Load())
		}
	}
	server := pkitest.Signed(t, &ca, cfs.Principal{ClusterID: "lab", Role: cfs.RoleStorage, Node: 7}, now, time.Hour)
	err = Ensure(t.Context(), Enrolment{Store: server, Servers: []string{addr}, Token: token.String(), Replace: true})
	if cfs.KindOf(err) != cfs.Denied || server.Identity().Who.Node != 7 {
		t.Errorf("a client's token replaced a server's certificate: %v", err)
	}
	server = pkitest.Signed(t, &foreign, server.Identity().Who, now, time.Hour)
	if err = Ensure(t.Context(), Enrolment{Store: server, Servers: []string{addr}, Token: token.String()}); cfs.KindOf(err) != cfs.Denied {
		t.Errorf("a client's token replaced the certificate of another cluster's server: %v", err)
	}

	former := listenAs(t, server, func(context.Context, *wire.Request) (wire.Response, error) {
		return wire.Response{Body: &wirepb.Answer{}}, nil
	})
	e := Enrolment{Store: pkitest.Signed(t, &foreign, who, now, time.Hour), Servers: []string{addr}, FormerServers: []string{former}, Token: token.String()}
	if err = Ensure(t.Context(), e); err == nil || !strings.Contains(err.Error(), "other access") {
		t.Errorf("a certificate that works in another cluster: %v", err)
	}

	// A directory in place of the probe makes the store unwritable even for root.
	if err := os.Mkdir(filepath.Join(e.Store.Dir(), durable.TempPrefix+"probe"), 0o700); err != nil {
		t.Fatal(err)
	}
	requests.Store(0)
	e.Replace = true
	if err = Ensure(t.Context(), e); err == nil || !strings.Contains(err.Error(), "cannot save") || requests.Load() != 0 {
		t.Errorf("an unwritable directory: %v, the token was used %d times", err, requests.Load())
	}
}

// markEnrolled makes dir look like an identity directory.
func markEnrolled(t *testing.T, dir string) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "cert.pem"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestOpenSelectsPlainTextOnlyWithoutIdentities(t *testing.T) {
	servers := []string{listenAs(t, nil, nil)}
	l := Locator{Root: t.TempDir()}
	if store, err := l.Open(t.Context(), servers, ""); store != nil || err != nil {
		t.Errorf("without identities: Open = %v, %v; want nil, nil", store, err)
	}
	markEnrolled(t, filepath.Join(l.Root, "other"))
	if _, err := l.Open(t.Context(), servers, ""); !errors.Is(err, ErrNotEncrypted) {
		t.Errorf("Open = %v, want ErrNotEncrypted", err)
	}
	if _, err := l.Open(t.Context(), servers, "lab"); !errors.Is(err, ErrNotFound) {
		t.Errorf("with a cluster ID: Open = %v, want ErrNotFound", err)
	}
}

func TestClusterIDCannotLeaveTheRoot(t *testing.T) {
	for _, id := range []string{"..", ".", "../x", "/tmp", "a/b"} {
		dataDir := t.TempDir()
		markEnrolled(t, filepath.Join(dataDir, ServerDir))
		addr := unixPrefix + filepath.Join(dataDir, "node.sock")
		ln, err := wire.Listen(addr)
		if err != nil {
			t.Fatal(err)
		}
		srv := wire.NewServer(wire.ServerConfig{Hello: wire.Identity{ClusterID: id, NodeID: 1}, Handler: serveFunc(nil)})
		go srv.Serve(ln)
		t.Cleanup(func() { srv.Close() })
		l := Locator{Root: t.TempDir()}
		markEnrolled(t, filepath.Join(l.Root, "lab"))
		if dir, err := l.findDir(t.Context(), []string{addr}, ""); dir != "" || cfs.KindOf(err) != cfs.Usage {
			t.Errorf("cluster ID %q: findDir = %q, %v; want a usage error", id, dir, err)
		}
	}
}

func TestDirWithSeveralIdentities(t *testing.T) {
	l := Locator{Dir: filepath.Join(t.TempDir(), "[sites]")}
	markEnrolled(t, filepath.Join(l.Dir, "site-a"))
	_, err := l.Open(t.Context(), nil, "site-b")
	if !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), filepath.Join(l.Dir, "site-b")) {
		t.Errorf("Open = %v, want ErrNotFound for the subdirectory site-b", err)
	}
	// A directory with an identity of its own is not searched.
	markEnrolled(t, l.Dir)
	if _, err := l.Open(t.Context(), nil, "site-b"); errors.Is(err, ErrNotFound) {
		t.Errorf("Open = %v, want it to use %s", err, l.Dir)
	}
}
