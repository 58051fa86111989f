package node

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/wire"
)

// A mistake at a seed's first start must be correctable. The rule for a wrong master key is that
// whatever it encrypts is created again, provided that no other server depends on it.

// mayCorrectKey reports whether the server is a seed that has a master key, and has never taken
// part in its cluster.
func (n *Node) mayCorrectKey() (bool, error) {
	s := &n.dir.state
	tookPart := s.Joined || s.Replica || !s.MasterKey.IsZero()
	if tookPart || n.cfg.MasterKeys == nil {
		return false, nil
	}
	return raftmeta.IsBlank(n.raftDir())
}

// checkSignerKey keeps a seed from enrolling with a node 1 that has another master key. If that
// key is the wrong one, its correction will replace the CA. The error's kind ends the enrolment.
func (c *Config) checkSignerKey(signer *wire.Peer) error {
	want := masterkey.Fingerprint(signer.RequiredMasterKey)
	if signer.NodeID != 1 || want.IsZero() || c.MasterKeys.Has(want) {
		return nil
	}
	return cfs.Errorf("", cfs.Conflict, "node 1 is %w; give all seed nodes the same key, and start them again",
		masterkey.Mismatch(want, c.MasterKeys.Current().Fingerprint()))
}

// dropUnreadableCA deletes the CA that node 1 wrapped with a wrong master key, so that it creates
// another.
func (s *security) dropUnreadableCA() error {
	_, cause := s.authority()
	if cfs.KindOf(cause) != cfs.Denied {
		return nil // Whatever needs the CA reports other errors.
	}
	if ok, err := s.n.mayCorrectKey(); !ok {
		return err
	}
	if len(s.seeds) > 0 {
		return cfs.Errorf("start", cfs.Denied, "%w; other seed nodes have enrolled with this CA, so pass that key with --previous-master-key-file", cause)
	}
	s.n.log.Warn("the master key has changed; creating the CA again, because no server has enrolled with it")
	// The certificate goes first: after a crash, it would be used with a CA that is gone.
	cert := filepath.Join(s.store.Dir(), pki.CertFile)
	err := hostfs.Remove(cert)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cfs.E("remove "+cert, cfs.KindOf(err), err)
	}
	if err := s.store.ForgetAuthority(); err != nil {
		return err
	}
	s.store, err = pki.OpenStore(s.store.Dir())
	return err
}

// checkBootstrapSecret objects to a secret that is the path of a file, which is easy to guess. A
// server that has enrolled only warns, because its cluster was created with that secret.
func (c *Config) checkBootstrapSecret() error {
	if info, err := hostfs.Stat(c.BootstrapToken); c.BootstrapToken == "" || err != nil || info.IsDir() {
		return nil
	}
	const text = "the secret is the path of a file: write @ before the path to use the file's content"
	if c.Token == "" && !pki.Exists(filepath.Join(c.DataDir, IdentityDir)) {
		return cfs.Errorf("bootstrap token", cfs.Usage, text)
	}
	if c.Logger != nil {
		c.Logger.Warn("bootstrap token: " + text)
	}
	return nil
}
