package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
)

// identityFlags select the certificate with which a command connects to a cluster.
type identityFlags struct {
	dir     string
	token   string
	tls     cli.OnOff
	admin   bool   // prefer an administrator's certificate
	gateway bool   // prefer a gateway's certificate
	root    string // overrides identity.DefaultRoot in tests
}

func (f *identityFlags) add(fl *pflag.FlagSet) {
	f.tls = true
	fl.StringVar(&f.dir, "identity-dir", "", "directory of this machine's certificate and key (default: "+identity.DefaultRoot+"/CLUSTER)")
	fl.Var(&f.tls, "tls", "off: connect without TLS, even if this machine has certificates for other clusters")
}

func (f *identityFlags) addToken(fl *pflag.FlagSet) {
	fl.StringVar(&f.token, "token", "", "enrolment token from \"cfs admin token create\", or @FILE; used if this machine has no valid certificate")
}

// open returns the identity for the cluster of servers, or nil for plain text.
func (f *identityFlags) open(ctx context.Context, servers []string, clusterID string, log *slog.Logger) (*pki.Store, error) {
	if !f.tls {
		if f.token != "" || f.dir != "" {
			return nil, cli.Usage("--tls", "off cannot be combined with --token or --identity-dir")
		}
		return nil, nil
	}
	locator := identity.Locator{Dir: f.dir, Root: f.root, Token: f.token, Admin: f.admin, Gateway: f.gateway, Logger: log}
	store, err := locator.Open(ctx, servers, clusterID)
	switch {
	case errors.Is(err, identity.ErrNotFound) && f.dir != "":
		err = fmt.Errorf("%w; enrol with --token", err)
	case errors.Is(err, identity.ErrNotFound):
		err = fmt.Errorf("%w; enrol with --token, or pass --tls off if the cluster does not use TLS", err)
	case errors.Is(err, identity.ErrNotEncrypted):
		err = fmt.Errorf("%w; pass --tls off if the cluster was created without TLS", err)
	}
	return store, explainDial(err)
}

// tlsOf returns the connection settings for an identity, or nil if store is nil.
func tlsOf(store *pki.Store) *wire.TLS { return identity.TLS(store) }

// keepIdentity renews the certificate in store, if there is one, until ctx ends.
func keepIdentity(ctx context.Context, store *pki.Store, servers func() []string, log *slog.Logger) {
	identity.KeepRenewed(ctx, identity.Enrolment{Store: store, Name: pki.ThisMachine(), Logger: log}, servers)
}
