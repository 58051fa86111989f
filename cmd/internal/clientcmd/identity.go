package clientcmd

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/resolver"
	"github.com/claudefs/claudefs/pki"
)

// Identity holds the flags that select the certificate with which a command connects to a cluster.
type Identity struct {
	Dir      string
	Token    string
	TLS      cli.OnOff
	Admin    bool   // prefer an administrator's certificate
	Gateway  bool   // prefer a gateway's certificate
	Enrolled bool   // prefer this machine's enrolment to a local server, even with Admin
	Replace  bool   // let the token replace a certificate with other access
	Root     string // overrides identity.DefaultRoot in tests
	// Roles, if not empty, are those that the command can work with. Errors suggest the first.
	Roles []cfs.Role
}

// Add declares --identity-dir and --tls.
func (f *Identity) Add(fl *pflag.FlagSet) {
	f.TLS = true
	fl.StringVar(&f.Dir, "identity-dir", "", "directory of this machine's certificate and key (default: "+identity.DefaultRoot+"/CLUSTER)")
	fl.Var(&f.TLS, "tls", "off: connect without TLS, even if this machine has certificates for other clusters")
}

// AddToken declares --token.
func (f *Identity) AddToken(fl *pflag.FlagSet) {
	fl.StringVar(&f.Token, "token", "", "enrolment token from \"cfs admin token create\", or @FILE; used if this machine has no valid certificate")
}

// Open returns the identity for the cluster of servers, or nil for plain text.
func (f *Identity) Open(ctx context.Context, servers []string, clusterID string, log *slog.Logger) (*pki.Store, error) {
	store, err := f.locate(ctx, servers, clusterID, log)
	serverDir := localServerIdentity(servers)
	if store != nil || err != nil || f.Admin || serverDir == "" {
		return store, err
	}
	// The socket admits root without a certificate, but shards go to the other servers over TLS.
	if !f.TLS {
		return nil, cli.Usage("--tls", "the cluster uses TLS, and a server's socket reaches only that server: remove --tls off")
	}
	return pki.OpenStore(serverDir)
}

// localServerIdentity returns the identity directory of a server whose unix socket is among
// servers, or "" if there is none that uses TLS.
func localServerIdentity(servers []string) string {
	for _, addr := range servers {
		socket, ok := strings.CutPrefix(addr, "unix:")
		if dir := filepath.Join(filepath.Dir(socket), identity.ServerDir); ok && pki.Exists(dir) {
			return dir
		}
	}
	return ""
}

// locate returns the identity that the flags select, or nil if there is none.
func (f *Identity) locate(ctx context.Context, servers []string, clusterID string, log *slog.Logger) (*pki.Store, error) {
	if !f.TLS {
		if f.Token != "" || f.Dir != "" {
			return nil, cli.Usage("--tls", "off cannot be combined with --token or --identity-dir")
		}
		return nil, nil
	}
	// A certificate with the wrong role would spend the token, and then block the right one.
	if role := f.TokenRole(); role != cfs.RoleNone && len(f.Roles) > 0 && !slices.Contains(f.Roles, role) {
		return nil, cfs.Errorf("", cfs.Denied, `the token has the role %s: use one from "cfs admin token create --role %s"`, role, f.Roles[0])
	}
	locator := identity.Locator{Dir: f.Dir, Root: f.Root, Token: f.Token, Admin: f.Admin, Gateway: f.Gateway, Replace: f.Replace, Logger: log}
	if f.Dir != "" { // A default directory belongs to one cluster.
		locator.FormerServers = readServers(f.Dir)
	}
	store, err := locator.Open(ctx, f.withKnownServers(servers, clusterID), clusterID)
	switch {
	case err == nil && store != nil:
		if err := f.recordServers(store.Dir(), servers); err != nil && log != nil {
			log.Warn("cannot record the servers, so later commands need --server", "err", err)
		}
	case err != nil && isFile(f.Token):
		err = cli.Usage("--token", "%q is the path of a file: write @ before it to use the file's content", f.Token)
	case errors.Is(err, identity.ErrNotFound) && f.Dir != "":
		err = fmt.Errorf("%w; enrol with --token", err)
	case errors.Is(err, identity.ErrNotFound):
		err = fmt.Errorf("%w; enrol with --token, or pass --tls off if the cluster does not use TLS", err)
	case errors.Is(err, identity.ErrNotEncrypted):
		err = fmt.Errorf("%w; pass --tls off if the cluster was created without TLS", err)
	}
	return store, ExplainDial(err)
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

// TokenRole returns the role of the token, or cfs.RoleNone if that is unknown.
func (f *Identity) TokenRole() cfs.Role {
	token, err := pki.ParseToken(f.Token)
	if err != nil {
		return cfs.RoleNone // Open reports an invalid token.
	}
	return token.Role()
}

// Certificates returns the certificates in the directories that Open searches.
func (f *Identity) Certificates() []*x509.Certificate {
	root := cmp.Or(f.Dir, f.Root, identity.DefaultRoot)
	dirs := []string{root}
	entries, _ := os.ReadDir(root) // A machine that has not enrolled has no such directory.
	for _, entry := range entries {
		dirs = append(dirs, filepath.Join(root, entry.Name()))
	}
	var certs []*x509.Certificate
	for _, dir := range dirs {
		if !pki.Exists(dir) {
			continue
		}
		// Open reports an unreadable directory if it is the one in use.
		if store, err := pki.OpenStore(dir); err == nil && store.Identity() != nil {
			certs = append(certs, store.Identity().Cert)
		}
	}
	return certs
}

// KeepIdentity renews the certificate in store, if there is one, until ctx ends.
func KeepIdentity(ctx context.Context, store *pki.Store, servers func() []string, log *slog.Logger) {
	identity.KeepRenewed(ctx, identity.Enrolment{Store: store, Name: pki.ThisMachine(), Logger: log}, servers)
}

// ExplainDial adds the remedy to a failure to open a connection. It returns other errors unchanged.
func ExplainDial(err error) error {
	switch op, ok := errors.AsType[*net.OpError](err); {
	case !ok || op.Op != "dial" || cfs.KindOf(err) == cfs.Canceled:
		return err
	case resolver.Failed(err):
		return fmt.Errorf("%w; check the address, and this machine's name servers", err)
	case errors.Is(op, fs.ErrPermission):
		return fmt.Errorf("%w; run the command as root", err)
	}
	return fmt.Errorf("%w; check the address, and that the server is running", err)
}
