package identity

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

const (
	// DefaultRoot holds this machine's identities, in one directory for each cluster.
	DefaultRoot = "/var/lib/claudefs"
	// ServerDir is the name of a server's identity directory inside its data directory.
	ServerDir = "identity"

	// adminSuffix follows the cluster ID in the name of an administrator's directory.
	adminSuffix = "-admin"
	// gatewaySuffix does the same for a gateway.
	gatewaySuffix = "-gateway"
	// queryTimeout bounds one request for a server's cluster ID.
	queryTimeout = 3 * time.Second
)

// Errors of Locator.Open. Test for them with errors.Is.
var (
	// ErrNotFound means that there is no certificate for the cluster and no token was given.
	ErrNotFound = errors.New("no certificate found")
	// ErrNotEncrypted means that the server does not use TLS, although this machine has a
	// certificate or a token. Open never falls back to plain text in that case.
	ErrNotEncrypted = errors.New("TLS is disabled on the server")
)

// Locator finds this machine's identity for a cluster. The zero value looks under DefaultRoot.
type Locator struct {
	// Dir is the identity directory. If it is empty, the cluster's directory under Root is used.
	// If it holds no identity but its subdirectories do, and there is no token, it replaces Root.
	Dir string
	// Root is the parent of the clusters' directories. Empty means DefaultRoot.
	Root string
	// Token is exchanged for a certificate if there is no usable one.
	Token string
	// Admin prefers an administrator's identity. If the only server is a unix socket, that is the
	// server's own identity.
	Admin bool
	// Logger receives the progress of an enrolment. Nil discards it.
	Logger *slog.Logger
	// Gateway is like Admin, but prefers a gateway's identity. Admin takes precedence.
	Gateway bool
	// Replace is that of Enrolment.
	Replace bool
	// FormerServers is that of Enrolment, separated by commas.
	FormerServers string
}

// Open returns the identity for the cluster to which servers belong. If clusterID is empty, Open
// asks the servers for it, and retries until ctx ends.
//
// Open returns nil, which selects plain text, only if no directory or token is given and the
// machine has no identity for any cluster.
func (l Locator) Open(ctx context.Context, servers []string, clusterID string) (*pki.Store, error) {
	if l.Dir != "" && l.Token == "" && !pki.Exists(l.Dir) && hasIdentities(l.Dir) {
		l.Dir, l.Root = "", l.Dir
	}
	dir := l.Dir
	if dir == "" {
		var err error
		if dir, err = l.findDir(ctx, servers, clusterID); err != nil || dir == "" {
			return nil, err
		}
	}
	if l.Token == "" && !pki.Exists(dir) {
		return nil, cfs.E("identity directory "+dir, cfs.Denied, ErrNotFound)
	}
	store, err := pki.OpenStore(dir)
	// Files may not match while another process replaces them. Ensure reads them again.
	if l.Token != "" && (err == nil || cfs.KindOf(err) == cfs.Corrupt) {
		err = l.ensure(ctx, store, servers)
	}
	if cfs.KindOf(err) == cfs.Corrupt {
		err = fmt.Errorf("%w; restore %s, or delete it and enrol with a token", err, dir)
	}
	return store, err
}

// ensure applies the token to the store.
func (l Locator) ensure(ctx context.Context, store *pki.Store, servers []string) error {
	err := Ensure(ctx, Enrolment{
		Store: store, Servers: servers, Token: l.Token, Name: pki.ThisMachine(), Logger: l.Logger,
		Replace: l.Replace, FormerServers: strings.FieldsFunc(l.FormerServers, func(r rune) bool { return r == ',' }),
	})
	if err == nil && !l.Admin && store.Identity().Who.Grant != 0 && slices.ContainsFunc(servers, isSocket) {
		return cfs.Errorf("", cfs.Denied, "the token is for a grant, which a unix socket does not enforce: give the servers as HOST:PORT")
	}
	return err
}

// findDir returns the default identity directory for the cluster, or "" if the machine has no
// identities.
func (l Locator) findDir(ctx context.Context, servers []string, clusterID string) (string, error) {
	root := cmp.Or(l.Root, DefaultRoot)
	suffix := ""
	switch {
	case l.Admin:
		suffix = adminSuffix
	case l.Gateway:
		suffix = gatewaySuffix
	}
	if l.Token == "" {
		if suffix != "" && len(servers) == 1 {
			if dir, ok := serverDir(servers[0]); ok && pki.Exists(dir) {
				return dir, nil
			}
		}
		if !hasIdentities(root) {
			return "", nil
		}
	}
	if clusterID == "" {
		var err error
		if clusterID, err = l.clusterID(ctx, servers); err != nil {
			return "", err
		}
	}
	// The ID may come from an unauthenticated server, so it must not lead out of root.
	if !filepath.IsLocal(clusterID) || clusterID == "." || strings.ContainsRune(clusterID, '/') {
		return "", cfs.Errorf("cluster id", cfs.Usage, "%q is not a valid directory name", clusterID)
	}
	dir := filepath.Join(root, clusterID)
	if l.Token != "" || pki.Exists(dir+suffix) {
		return dir + suffix, nil
	}
	return dir, nil
}

// hasIdentities reports whether a subdirectory of root holds a certificate.
func hasIdentities(root string) bool {
	certs, _ := fs.Glob(os.DirFS(root), "*/cert.pem") // It fails only for an invalid pattern.
	return len(certs) > 0
}

// serverDir returns the identity directory of the server at addr, if that is a unix socket.
func serverDir(addr string) (dir string, ok bool) {
	path, ok := strings.CutPrefix(addr, unixPrefix)
	return filepath.Join(filepath.Dir(path), ServerDir), ok
}

// clusterID returns the cluster ID of the first server that responds.
func (l Locator) clusterID(ctx context.Context, servers []string) (string, error) {
	if len(servers) == 0 {
		return "", cfs.Errorf("", cfs.Usage, "no server address given")
	}
	for {
		var last error
		for _, addr := range servers {
			id, err := l.queryClusterID(ctx, addr)
			if err == nil || cfs.KindOf(err) == cfs.Denied {
				return id, err
			}
			last = err
		}
		if ctxtime.Sleep(ctx, retryPause) != nil {
			return "", cfs.Errorf("", cfs.Unavailable, "no server responded: %w", last)
		}
	}
}

// queryClusterID asks one server for its cluster ID. With a token, the server must prove that it
// belongs to the token's cluster. Without one, the response only selects which identity is tried.
func (l Locator) queryClusterID(ctx context.Context, addr string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var peer cfs.Principal
	verify := func(certs []*x509.Certificate) (cfs.Principal, error) {
		if l.Token == "" {
			return cfs.Principal{}, nil
		}
		ca, err := trustedCA(l.Token, certs)
		if err == nil {
			peer, err = pki.Judge(certs[0], ca, "", time.Now())
		}
		return peer, err
	}
	notEncrypted := cfs.E("server "+addr, cfs.Denied, ErrNotEncrypted)
	conn, err := dial(ctx, addr, &wire.TLS{Config: pki.Anonymous, Judge: verify})
	if cfs.KindOf(err) == cfs.Denied && acceptsPlainText(ctx, addr) {
		return "", notEncrypted
	}
	if err != nil {
		return "", err
	}
	defer conn.Close()
	dir, local := serverDir(addr)
	switch {
	case local && l.Token == "" && !pki.Exists(dir):
		return "", notEncrypted
	case local || l.Token == "":
		return conn.Peer().ClusterID, nil
	}
	return peer.ClusterID, nil
}

// acceptsPlainText reports whether the server at addr accepts a connection without TLS.
func acceptsPlainText(ctx context.Context, addr string) bool {
	conn, err := dial(ctx, addr, nil)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

func dial(ctx context.Context, addr string, security *wire.TLS) (*wire.Conn, error) {
	return wire.Dial(ctx, addr, wire.DialConfig{Hello: wire.Identity{Name: "cfs", Admin: true}, TLS: security})
}
