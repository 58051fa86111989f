package mgmt_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
	"github.com/claudefs/claudefs/mgmt"
	"github.com/claudefs/claudefs/mgmt/internal/api"
	"github.com/claudefs/claudefs/sdk"
)

const waitTimeout = 2 * time.Minute

func TestMain(m *testing.M) {
	if err := testcluster.Main(m.Run); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func connectTo(addr string) func(context.Context) (*admin.Client, error) {
	return func(context.Context) (*admin.Client, error) {
		return admin.New(admin.Config{Servers: []string{addr}, Timeout: time.Minute})
	}
}

// dialFS returns a file system client that acts as user 0.
func dialFS(t *testing.T, addr string) *sdk.Client {
	t.Helper()
	fs, err := sdk.Dial(t.Context(), sdk.Config{Servers: []string{addr}, DisableTLS: true, User: &sdk.User{}})
	must(t, err)
	t.Cleanup(func() { must(t, fs.Close(context.Background())) })
	return fs
}

// spec is the committed OpenAPI file.
var spec = sync.OnceValues(func() (*openapi3.T, error) { return openapi3.NewLoader().LoadFromFile("../docs/openapi.json") })

// server is a running management server.
type server struct {
	t     *testing.T
	cfg   mgmt.Config
	url   string // without the final slash
	https *http.Client
	local *mgmt.Client
	admin string // a token for user 0
	stop  func()
}

// newConfig returns a configuration for the shared cluster.
func newConfig(t *testing.T) mgmt.Config {
	dir, err := os.MkdirTemp("", "mgmt") // The path of t.TempDir is too long for a socket.
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	must(t, os.Chmod(dir, 0o755))
	return mgmt.Config{
		Connect: connectTo(os.Getenv("CFS_SERVER")), Listen: "127.0.0.1:0",
		StateDir: filepath.Join(dir, "state"), Socket: filepath.Join(dir, "run", "sock"),
		Query: mgmt.QueryConfig{Program: filepath.Join(dir, "absent"), Timeout: waitTimeout},
	}
}

// start starts a server for the shared cluster, and waits until it is connected.
func start(t *testing.T) *server { return startWith(t, newConfig(t)).connected() }

func startWith(t *testing.T, cfg mgmt.Config) *server {
	t.Helper()
	m, err := mgmt.New(cfg)
	must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	s := &server{t: t, cfg: cfg, url: strings.TrimSuffix(m.URL(), "/")}
	pem, err := os.ReadFile(s.certFile())
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	s.https = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	s.local, err = mgmt.NewClient(mgmt.ClientConfig{Addr: "unix:" + cfg.Socket})
	must(t, err)
	s.stop = sync.OnceFunc(func() {
		s.https.CloseIdleConnections()
		s.local.Close()
		cancel()
		must(t, <-done)
	})
	t.Cleanup(s.stop)
	s.admin = s.token(mgmt.RoleAdmin, 0, 0).Secret
	return s
}

func (s *server) certFile() string {
	if s.cfg.CertFile != "" {
		return s.cfg.CertFile
	}
	return filepath.Join(s.cfg.StateDir, "https-cert.pem")
}

func (s *server) connected() *server {
	s.t.Helper()
	testkit.Eventually(s.t, "the cluster", func() bool { return s.get(s.admin, "volumes").status == http.StatusOK })
	return s
}

func (s *server) token(role string, uid uint32, gids ...uint32) mgmt.Token {
	s.t.Helper()
	token, err := s.local.CreateToken(s.t.Context(), mgmt.Token{Name: role + fmt.Sprint(uid), Role: role, UID: uid, GIDs: gids}, time.Hour)
	must(s.t, err)
	return token
}

// request is an HTTPS request. A target without a leading slash is relative to api.Prefix.
type request struct {
	method, target, token, body string
	headers                     map[string]string
}

type response struct {
	status int
	header http.Header
	body   string
	err    api.Error
}

// do sends a request, and checks the response of a route against the OpenAPI file.
func (s *server) do(r request) response {
	s.t.Helper()
	if !strings.HasPrefix(r.target, "/") {
		r.target = api.Prefix + r.target
	}
	req, err := http.NewRequestWithContext(s.t.Context(), r.method, s.url+r.target, strings.NewReader(r.body))
	must(s.t, err)
	req.Header.Set("Content-Type", "application/json")
	if r.token != "" {
		req.Header.Set("Authorization", "Bearer "+r.token)
	}
	for name, value := range r.headers {
		if req.Header.Set(name, value); name == "Host" {
			req.Host = value
		}
	}
	// The server may close a connection after an oversized body, so none is reused.
	req.Close = len(r.body) > api.MaxBodyBytes
	resp, err := s.https.Do(req)
	must(s.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(s.t, err)
	got := response{status: resp.StatusCode, header: resp.Header, body: string(body)}
	s.checkSchema(r.method, req.URL, got)
	if got.status != http.StatusOK {
		_ = json.Unmarshal(body, &got.err) // The dashboard's errors are plain text.
	}
	return got
}

func (s *server) checkSchema(method string, u *url.URL, r response) {
	s.t.Helper()
	doc, err := spec()
	must(s.t, err)
	item := doc.Paths.Value(u.Path)
	if item == nil || item.GetOperation(method) == nil {
		return
	}
	responses := item.GetOperation(method).Responses
	declared := responses.Default()
	if r.status == http.StatusOK {
		declared = responses.Status(r.status)
	}
	contentType := r.header.Get("Content-Type")
	media := declared.Value.Content.Get(contentType)
	if media == nil {
		s.t.Fatalf("%s: status %d has the undeclared type %q", u.Path, r.status, contentType)
	}
	var value any = r.body
	if contentType == "application/json" {
		must(s.t, json.Unmarshal([]byte(r.body), &value))
	}
	if err := media.Schema.Value.VisitJSON(value); err != nil {
		s.t.Errorf("%s: the response does not match its schema: %v", u.Path, err)
	}
}

func (s *server) get(token, target string) response {
	s.t.Helper()
	return s.do(request{method: http.MethodGet, target: target, token: token})
}

func (s *server) post(token, target, body string) response {
	s.t.Helper()
	return s.do(request{method: http.MethodPost, target: target, token: token, body: body})
}

// want fails the test unless the response has the status and contains all texts.
func (r response) want(t *testing.T, status int, texts ...string) response {
	t.Helper()
	if r.status != status {
		t.Fatalf("status %d, want %d: %.2000s", r.status, status, r.body)
	}
	for _, text := range texts {
		if !strings.Contains(r.body, text) {
			t.Errorf("the response lacks %s: %.2000s", text, r.body)
		}
	}
	return r
}

// decode returns the document of a successful response.
func decode[T any](t *testing.T, r response) (doc T) {
	t.Helper()
	must(t, json.Unmarshal([]byte(r.want(t, http.StatusOK).body), &doc))
	return doc
}
