package ceiling

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"time"
)

// credentials are a self-signed certificate and its key, which all nodes of one cluster share.
type credentials struct {
	Certificate []byte // DER
	Key         ed25519.PrivateKey
}

func newCredentials() (*credentials, error) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotAfter: time.Now().AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	return &credentials{der, key}, err
}

// config returns the configuration for both ends of a connection, or nil if c is nil.
func (c *credentials) config() (*tls.Config, error) {
	if c == nil {
		return nil, nil
	}
	certificate, err := x509.ParseCertificate(c.Certificate)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(certificate)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: roots,
		Certificates: []tls.Certificate{{Certificate: [][]byte{c.Certificate}, PrivateKey: c.Key}},
	}, nil
}
