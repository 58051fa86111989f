package servercmd

import (
	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/pki"
)

// addSecurity adds the flags of certificates.
func (f *flags) addSecurity(fl *pflag.FlagSet) {
	fl.Var(&f.tls, "tls", "encrypt and authenticate all connections; fixed when the cluster is created")
	fl.StringVar(&f.cfg.Token, "token", "", "token from \"cfs admin token create --role storage\", or @FILE; used if the server has no valid certificate")
	fl.StringVar(&f.cfg.BootstrapToken, "bootstrap-token", "", "long random secret, or @FILE, with which the seed nodes of a new cluster authenticate each other (default: the first seed node generates one)")
	fl.DurationVar(&f.cfg.CertLifetime, "cert-lifetime", pki.DefaultLifetime, "lifetime of the certificates that this server signs")
	// It fails only for a name that is not a flag.
	_ = fl.MarkHidden("cert-lifetime")
}
