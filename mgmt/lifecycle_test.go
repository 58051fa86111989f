package mgmt_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/mgmt"
)

// startCluster starts a cluster that the test may damage or stop.
func startCluster(t *testing.T) (addr string, stop func()) {
	cluster := testcluster.New(t, testcluster.Options{Devices: 3})
	return cluster.Addrs[0], func() { must(t, cluster.Servers[0].Stop()) }
}

func TestServesWithoutCluster(t *testing.T) {
	var reachable atomic.Bool
	cfg := newConfig(t)
	connect := cfg.Connect
	cfg.Connect = func(ctx context.Context) (*admin.Client, error) {
		if !reachable.Load() {
			return nil, cfs.Errorf("", cfs.Unavailable, "no server responded")
		}
		return connect(ctx)
	}
	s := startWith(t, cfg)
	s.wantOutage()
	s.get(s.admin, "index").want(t, http.StatusOK, `"state":"building"`, "no server")
	s.post(s.admin, "volumes/create", `{"path":"/never"}`).want(t, http.StatusServiceUnavailable, "cluster_unavailable")
	reachable.Store(true)
	s.connected()
}

// wantOutage checks that the API responds and reports the cluster as unreachable.
func (s *server) wantOutage() {
	s.t.Helper()
	s.get("", "/healthz").want(s.t, http.StatusOK)
	s.get("", "/").want(s.t, http.StatusOK)
	s.get(s.admin, "health").want(s.t, http.StatusOK, `"state":"unreachable"`, "Start the servers")
	s.get(s.admin, "status").want(s.t, http.StatusServiceUnavailable, "cluster_unavailable")
	s.get(s.admin, "/metrics").want(s.t, http.StatusOK, "claudefs_mgmt_index_lag_seconds")
}

func TestMissingIdentityEndsServer(t *testing.T) {
	cfg := newConfig(t)
	cfg.Connect = func(context.Context) (*admin.Client, error) { return nil, cfs.Errorf("", cfs.Denied, "no certificate") }
	s, err := mgmt.New(cfg)
	must(t, err)
	if err := s.Run(t.Context()); !errors.Is(err, cfs.Denied) {
		t.Errorf("got %v, want a denial", err)
	}
}

func TestStateSurvivesRestartAndMayBeLost(t *testing.T) {
	first := start(t)
	if _, err := mgmt.New(first.cfg); !errors.Is(err, cfs.Busy) || !strings.Contains(err.Error(), "--state-dir") {
		t.Errorf("a second server in the same directory: %v", err)
	}
	cert, err := os.ReadFile(first.certFile())
	must(t, err)
	first.stop()

	second := startWith(t, first.cfg).connected()
	second.get(first.admin, "audit").want(t, http.StatusOK, `"id":1,`, `"id":2,`)
	if now, err := os.ReadFile(second.certFile()); err != nil || string(now) != string(cert) {
		t.Errorf("the certificate has changed (%v)", err)
	}
	lost := second.cfg.StateDir + ".lost"
	must(t, os.Rename(second.cfg.StateDir, lost))
	kept := second.token(mgmt.RoleAdmin, 0, 0)
	second.get(kept.Secret, "audit").want(t, http.StatusOK, "tokens/create")
	second.stop()

	must(t, os.RemoveAll(second.cfg.StateDir))
	cfg := second.cfg
	cfg.CertFile, cfg.KeyFile = filepath.Join(lost, "https-cert.pem"), filepath.Join(lost, "https-key.pem")
	third := startWith(t, cfg)
	third.get(first.admin, "whoami").want(t, http.StatusUnauthorized)
	testkit.Eventually(t, "a new index", func() bool { return strings.Contains(third.get(third.admin, "index").body, `"state":"ready"`) })
}

func TestInvalidConfig(t *testing.T) {
	for want, modify := range map[string]func(*mgmt.Config){
		"--listen":    func(c *mgmt.Config) { c.Listen = "127.0.0.1:http" },
		"--socket":    func(c *mgmt.Config) { c.Socket = filepath.Join(c.StateDir, strings.Repeat("x", 200)) },
		"--host":      func(c *mgmt.Config) { c.Hosts = []string{"localhost:9443"} },
		"--state-dir": func(c *mgmt.Config) { c.StateDir = "/dev/null/state" },
		"--https-key": func(c *mgmt.Config) { c.CertFile = "cert.pem" },
		"missing.pem": func(c *mgmt.Config) { c.CertFile, c.KeyFile = "missing.pem", "missing.pem" },
		"delete the file": func(c *mgmt.Config) {
			must(t, errors.Join(os.Mkdir(c.StateDir, 0o700), os.WriteFile(filepath.Join(c.StateDir, "tokens.json"), []byte("{"), 0o600)))
		},
	} {
		cfg := newConfig(t)
		modify(&cfg)
		if _, err := mgmt.New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestClient(t *testing.T) {
	s := start(t)
	reader := s.token(mgmt.RoleReadOnly, 1, 1)
	unnamed := httptest.NewTLSServer(http.NotFoundHandler()) // Its certificate lacks "localhost".
	defer unnamed.Close()
	for _, c := range []struct {
		cfg  mgmt.ClientConfig
		kind cfs.Kind
		want string
	}{
		{mgmt.ClientConfig{Addr: s.url, Token: s.admin, CAFile: s.certFile()}, cfs.KindOK, ""},
		{mgmt.ClientConfig{Addr: s.url + "/#token=" + s.admin, CAFile: s.certFile()}, cfs.KindOK, ""},
		{mgmt.ClientConfig{Addr: reader.LoginURL, CAFile: s.certFile()}, cfs.Access, "needs an admin token"},
		{mgmt.ClientConfig{Addr: s.url, CAFile: s.certFile()}, cfs.Denied, "a token is required"},
		{mgmt.ClientConfig{Addr: s.url, Token: s.admin}, cfs.Denied, "--api-ca"},
		{mgmt.ClientConfig{Addr: strings.Replace(unnamed.URL, "127.0.0.1", "localhost", 1)}, cfs.Denied, "cfs mgmt --host"},
		{mgmt.ClientConfig{Addr: s.url, CAFile: os.DevNull}, cfs.Usage, "no PEM certificate"},
		{mgmt.ClientConfig{Addr: "http://127.0.0.1:1/#token=" + s.admin}, cfs.Usage, "want https://"},
		{mgmt.ClientConfig{Addr: "unix:" + s.cfg.Socket + "x"}, cfs.Unavailable, `"cfs mgmt" is running`},
	} {
		client, err := mgmt.NewClient(c.cfg)
		if err == nil {
			_, err = client.Tokens(t.Context())
			client.Close()
		}
		if cfs.KindOf(err) != c.kind || err != nil && (!strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), s.admin)) {
			t.Errorf("%+v: got %v, want %v with %q", c.cfg, err, c.kind, c.want)
		}
	}
	if _, err := s.local.CreateToken(t.Context(), mgmt.Token{Name: "n", Role: mgmt.RoleAdmin, GIDs: []uint32{0}}, -time.Second); !errors.Is(err, cfs.Usage) {
		t.Errorf("a negative lifetime: %v", err)
	}
}
