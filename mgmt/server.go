package mgmt

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/mgmt/internal/api"
	"github.com/claudefs/claudefs/mgmt/internal/audit"
	"github.com/claudefs/claudefs/mgmt/internal/auth"
	"github.com/claudefs/claudefs/mgmt/internal/httpscert"
	"github.com/claudefs/claudefs/mgmt/internal/ui"
	"github.com/claudefs/claudefs/wire"
)

const (
	maxHeaderBytes = 32 << 10
	// readTimeout bounds a TLS handshake, and the transfer of a request.
	readTimeout = 20 * time.Second
	idleTimeout = time.Minute
	// stopGrace is how long changes in progress may continue when the server stops.
	stopGrace = 5 * time.Second
)

// Server is a management server.
type Server struct {
	backend   *backend
	handler   http.Handler
	url       string
	lock      io.Closer
	listeners []net.Listener
}

// New locks the state directory and opens the listeners, without contacting the cluster. If it
// succeeds, the caller must call Run, which releases them.
func New(cfg Config) (_ *Server, err error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	names, err := cfg.hostNames()
	if err != nil {
		return nil, err
	}
	s := &Server{backend: newBackend(cfg)}
	if s.lock, err = lockDir(cfg.StateDir); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			s.release()
		}
	}()
	tokens, err := auth.Open(filepath.Join(cfg.StateDir, "tokens.json"))
	if err != nil {
		return nil, err
	}
	log, err := audit.Open(cfg.StateDir, audit.DefaultFileBytes)
	if err != nil {
		return nil, err
	}
	cert, err := openCertificate(&cfg, names)
	if err != nil {
		return nil, err
	}
	if err := s.listen(&cfg, cert); err != nil {
		return nil, err
	}
	s.url = fmt.Sprintf("https://%s/", net.JoinHostPort(names[0], fmt.Sprint(s.listeners[0].Addr().(*net.TCPAddr).Port)))
	s.handler = api.New(api.Config{
		Cluster: s.backend.cluster, Index: s.backend.index, Deleted: s.backend.deleted, Load: &s.backend.sampler, Tokens: tokens, Audit: log,
		Query: cfg.queryEngine(), UI: ui.Handler(), URL: s.url, Logger: cfg.Logger,
		OwnsHost: func(host string) bool {
			return slices.Contains(names, host) || cert.Certificate(time.Now()).Leaf.VerifyHostname(host) == nil
		},
	})
	return s, nil
}

// lockDir creates the state directory, and keeps other servers out until the result is closed.
func lockDir(dir string) (io.Closer, error) {
	err := os.MkdirAll(dir, 0o700)
	var f *os.File
	if err == nil {
		f, err = os.Open(dir)
	}
	if err == nil {
		if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
			return f, nil
		}
		_ = f.Close() // Nothing was written.
	}
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = cfs.Errorf("", cfs.Busy, "in use by another process")
	}
	return nil, cfs.Errorf("state directory "+dir, cfs.KindOf(err), "%w; choose another with --state-dir", err)
}

func openCertificate(cfg *Config, names []string) (*httpscert.Source, error) {
	c := httpscert.Config{CertFile: cfg.CertFile, KeyFile: cfg.KeyFile, Logger: cfg.Logger}
	if c.CertFile == "" {
		// The name cert.pem would make the directory look like an identity for a cluster.
		c.CertFile, c.KeyFile = filepath.Join(cfg.StateDir, "https-cert.pem"), filepath.Join(cfg.StateDir, "https-key.pem")
		c.SelfSign = names
	}
	return httpscert.Open(c)
}

func (s *Server) listen(cfg *Config, cert *httpscert.Source) error {
	tcp, err := wire.Listen(cfg.Listen)
	if err != nil {
		return err
	}
	s.listeners = append(s.listeners, tls.NewListener(tcp, &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert.Certificate(time.Now()), nil },
	}))
	if cfg.Socket == "" {
		return nil
	}
	var socket net.Listener
	if err = makeSocketDir(filepath.Dir(cfg.Socket), cfg.Socket == DefaultSocket); err == nil {
		socket, err = wire.Listen("unix:" + cfg.Socket)
	}
	if err == nil {
		s.listeners = append(s.listeners, socket)
		err = os.Chmod(cfg.Socket, 0o666)
	}
	if err != nil {
		return cfs.Errorf("", cfs.KindOf(err), "%w; choose another path with --socket", err)
	}
	return nil
}

// makeSocketDir creates a missing directory so that all users can enter it, whatever the umask.
// If isDefault is set, it lets them enter an existing one too: a mount creates the default
// directory with mode 0700, for lock files that have their own protection.
func makeSocketDir(dir string, isDefault bool) error {
	const search = 0o011
	if info, err := os.Stat(dir); err == nil {
		if !isDefault || info.Mode()&search == search {
			return nil
		}
		return os.Chmod(dir, info.Mode()|search)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}

func (s *Server) release() {
	for _, ln := range s.listeners {
		_ = ln.Close() // It may be closed already.
	}
	_ = s.lock.Close() // Nothing was written.
}

// URL returns the address of the dashboard.
func (s *Server) URL() string { return s.url }

// Run serves until ctx ends, and then returns nil. It keeps serving while the cluster is down.
func (s *Server) Run(ctx context.Context) error {
	defer s.release()
	g, ctx := errgroup.WithContext(ctx)
	var servers []*http.Server
	for _, ln := range s.listeners {
		srv := &http.Server{
			Handler: s.handler, ConnContext: api.ConnContext, ConnState: new(connLimiter).track, MaxHeaderBytes: maxHeaderBytes,
			ReadTimeout: readTimeout, IdleTimeout: idleTimeout, BaseContext: func(net.Listener) context.Context { return ctx },
			ErrorLog: slog.NewLogLogger(s.backend.cfg.Logger.Handler(), slog.LevelDebug),
		}
		servers = append(servers, srv)
		g.Go(func() error {
			if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
				return cfs.E("serve "+ln.Addr().String(), cfs.KindOf(err), err)
			}
			return nil
		})
	}
	g.Go(func() error { return s.backend.run(ctx) })
	<-ctx.Done()
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
	defer cancel()
	for _, srv := range servers {
		if srv.Shutdown(grace) != nil {
			_ = srv.Close() // Its listener is closed already.
		}
	}
	return errors.Join(g.Wait(), s.backend.close())
}
