package node

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
)

// A seed node gets its first certificate only if it and node 1 prove to each other that they know
// the bootstrap secret. If node 1 was given none, it generates one.

const (
	// secretFile holds the secret that node 1 has generated. It is never deleted, because a setting
	// may name it. The secret admits no server once the cluster has formed.
	secretFile = "bootstrap-token"
	// whereSecretIs completes errors, some of which go to unauthenticated peers. It therefore names
	// no directory.
	whereSecretIs = `unless node 1 was given a secret, it is in the file "` + secretFile + `" in node 1's data directory`
)

var (
	errNoSecret = cfs.Errorf("start", cfs.Usage, "a new seed node needs the bootstrap secret in --bootstrap-token; %s. "+
		`If the cluster has formed, this server needs a token from "cfs admin token create --role storage" instead; `+
		"if the cluster does not use TLS, pass --tls off", whereSecretIs)
	errWrongSecret = cfs.Errorf("", cfs.Denied, "the bootstrap secret differs from that of node 1; %s", whereSecretIs)
)

// chooseSecret sets the secret that seed nodes must prove, if this server still signs for them.
func (s *security) chooseSecret() error {
	cfg := &s.n.cfg
	s.secret = cfg.BootstrapToken
	if s.store == nil || s.secret != "" || len(cfg.Seeds) < 2 {
		return nil
	}
	// Only node 1 has the CA's key in a file, and only until the cluster has formed.
	ca, err := s.store.Authority()
	if err != nil || ca.Key == nil {
		return err
	}
	path := s.n.dir.file(secretFile)
	if s.secret, err = loadOrCreateSecret(path); err != nil {
		return cfs.E("bootstrap secret in "+path, cfs.KindOf(err), err)
	}
	s.n.log.Warn(`the other seed nodes need the bootstrap secret in this file: pass it with --bootstrap-token, or with --token of "cfs server join"`, "file", path)
	return nil
}

// loadOrCreateSecret returns the secret at path. It keeps an existing one, which may have been
// copied to other seed nodes before a restart.
func loadOrCreateSecret(path string) (string, error) {
	raw, err := hostfs.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if secret := strings.TrimSpace(string(raw)); secret != "" {
		return secret, nil
	}
	secret := rand.Text()
	return secret, durable.Replace(path, []byte(secret+"\n"))
}
