package main

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

// certificate is an HTTPS certificate that follows its files, so a renewal needs no restart.
type certificate struct {
	certFile, keyFile string
	log               *slog.Logger

	mu      sync.Mutex
	version string // of the files at the last attempt to load them
	current *tls.Certificate
}

// loadCertificate returns the TLS configuration of a server with the certificate in two PEM files.
func loadCertificate(certFile, keyFile string, log *slog.Logger) (*tls.Config, error) {
	c := &certificate{certFile: certFile, keyFile: keyFile, log: log}
	if err := c.refresh(); err != nil {
		return nil, cfs.E("--tls-cert, --tls-key", cfs.Usage, err)
	}
	return &tls.Config{GetCertificate: c.get}, nil
}

// refresh loads the files if they have changed since the last attempt.
func (c *certificate) refresh() error {
	version := ""
	for _, name := range []string{c.certFile, c.keyFile} {
		if info, err := os.Stat(name); err == nil {
			version += fmt.Sprint(info.ModTime().UnixNano(), info.Size())
		}
		version += ";"
	}
	if version == c.version {
		return nil
	}
	c.version = version
	pair, err := tls.LoadX509KeyPair(c.certFile, c.keyFile)
	if err == nil {
		c.current = &pair
	}
	return err
}

func (c *certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.refresh(); err != nil { // A renewal may have replaced only one of the files so far.
		c.log.Warn("cannot load the changed HTTPS certificate; keeping the old one", "err", err)
	}
	return c.current, nil
}
