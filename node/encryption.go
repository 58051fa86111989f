package node

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/raftmeta"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	caKeyPurpose = "CA key"
	// wrappedCAKey prefixes node 1's copy of the CA key if the master key wraps it.
	wrappedCAKey = "wrapped:"
)

// checkMasterKey refuses a wrong or missing master key before anything is changed.
func (n *Node) checkMasterKey() error {
	key, err := raftmeta.StateKey(n.raftDir())
	if cfs.KindOf(err) == cfs.Corrupt { // Opening the replica reports or repairs that.
		err = nil
	}
	if key.IsZero() {
		key = n.dir.state.MasterKey
	}
	if err != nil || key.IsZero() {
		return err
	}
	_, mismatch := n.cfg.MasterKeys.Find(key)
	if mismatch == nil {
		return nil
	}
	if ok, err := n.mayCorrectKey(); ok || err != nil {
		return err
	}
	return cfs.E("data directory "+n.cfg.DataDir, cfs.Denied, mismatch)
}

// recordMasterKey records the key of an encrypted cluster, once the leader has accepted it. A
// server without a replica has nothing else to check its key against at the next start.
func (n *Node) recordMasterKey() error {
	key := n.cfg.MasterKeys.Current().Fingerprint()
	if n.raft.Map().Encryption.Key == 0 || key.IsZero() {
		return nil
	}
	return n.dir.change(func(s *state) bool {
		changed := s.MasterKey != key
		s.MasterKey = key
		return changed
	})
}

// replicaKeys returns the keys to open the replica with. Below cfs.LevelVolumes, the replica of an
// existing cluster stays in plain text, so that the server can still be rolled back.
func (n *Node) replicaKeys(founder bool) (*masterkey.Ring, error) {
	if n.cfg.MasterKeys == nil || n.dir.level() >= cfs.LevelVolumes {
		return n.cfg.MasterKeys, nil
	}
	exists, err := raftmeta.HasState(n.raftDir())
	if err != nil {
		return nil, err
	}
	key, err := raftmeta.StateKey(n.raftDir())
	if err != nil || !key.IsZero() || founder && !exists {
		return n.cfg.MasterKeys, err
	}
	n.log.Warn(`nothing is encrypted until "cfs admin upgrade finish" has raised the feature level`)
	return nil, nil
}

// hasPlainReplica reports whether the server has a replica that is not encrypted.
func (n *Node) hasPlainReplica() bool {
	raft := n.raft.raft.Load()
	return raft != nil && raft.MasterKey().IsZero()
}

// encryptReplica reopens a replica that replicaKeys left in plain text, once the feature level
// allows it. Servers take turns in the order of their IDs, so that a majority stays available.
func (n *Node) encryptReplica(ctx context.Context, raft *raftmeta.Node) error {
	if n.cfg.MasterKeys == nil || !n.hasPlainReplica() || n.dir.level() < cfs.LevelVolumes {
		return nil
	}
	var status wirepb.KeysReply
	if err := n.leader.call(ctx, wire.OpKeys, &wirepb.Keys{}, &status); err != nil {
		return nil // The caller tries again.
	}
	goesFirst := func(s *wirepb.ServerKeys) bool {
		pending := s.Report == nil || s.Report.PlainReplica && len(s.Report.MasterKey) > 0
		return pending && s.Node < uint32(n.cfg.NodeID) && slices.ContainsFunc(raft.Map().Nodes, func(v cfs.Node) bool {
			return uint32(v.ID) == s.Node && v.Voter
		})
	}
	if slices.ContainsFunc(status.Servers, goesFirst) {
		return nil
	}
	if err := raft.Close(); err != nil {
		return err
	}
	return n.openPart()
}

// keyReport returns the part of a heartbeat that describes encryption.
func (n *Node) keyReport() *wirepb.KeyReport {
	return &wirepb.KeyReport{
		MasterKey: n.cfg.MasterKeys.Current().Fingerprint().Bytes(), PlainReplica: n.hasPlainReplica(),
		NoRestriper: n.cfg.RestripeBytesPerSecond == 0,
	}
}

// requiredKey returns the master key that a new server must have, as far as this one knows.
func (n *Node) requiredKey() [masterkey.FingerprintBytes]byte {
	if raft := n.raft.raft.Load(); raft != nil {
		return raft.RequiredKey()
	}
	return masterkey.Fingerprint{}
}

// checkRequiredKey refuses to join the cluster of peer without its master key.
func (c *Config) checkRequiredKey(peer *wire.Peer) error {
	want := masterkey.Fingerprint(peer.RequiredMasterKey)
	if want.IsZero() || c.MasterKeys.Has(want) {
		return nil
	}
	return cfs.Errorf("join", cfs.Denied, "the cluster is %w", masterkey.Mismatch(want, c.MasterKeys.Current().Fingerprint()))
}

// probeRequiredKey calls checkRequiredKey before the server spends its token. The leader checks
// again at each heartbeat, so a server that cannot be probed is not an error.
func (c *Config) probeRequiredKey(ctx context.Context) error {
	var judge certJudge
	if c.TLS {
		token, err := pki.ParseToken(c.Token)
		if err != nil {
			return nil
		}
		judge = c.tokenJudge(token)
	}
	for _, addr := range c.Join {
		if peer, err := c.probe(ctx, addr, judge); err == nil {
			return c.checkRequiredKey(peer)
		}
	}
	return nil
}

// checkClientEncryption denies file access to a client that would write plain text and return
// cipher text. It runs before a request is forwarded, which replaces the peer.
func (n *Node) checkClientEncryption(r *wire.Request) error {
	if p := r.Peer; p == nil || p.NodeID != 0 || p.Levels.Max >= cfs.LevelVolumes || n.raft.Map().Encryption.Key == 0 {
		return nil
	}
	switch r.Op {
	case wire.OpCommand, wire.OpQuery, wire.OpHeartbeat, wire.OpPutShard, wire.OpGetShard:
		return cfs.Errorf(r.Op.String(), cfs.Denied,
			"the cluster is encrypted, which client version %s does not support: install a newer version", r.Peer.Version)
	}
	return nil
}

// saveAuthority stores the CA in node 1's identity directory, where it stays while the cluster is
// forming. The master key, if there is one, wraps the CA's key.
func (s *security) saveAuthority(ca cfs.CA) error {
	if key := s.n.cfg.MasterKeys.Current(); key != nil {
		ca.Key = append([]byte(wrappedCAKey), key.Wrap(caKeyPurpose, ca.Key)...)
	}
	return s.store.SaveAuthority(&ca)
}

// authority reverses saveAuthority. It returns the zero CA if there is none.
func (s *security) authority() (cfs.CA, error) {
	ca, err := s.store.Authority()
	wrapped, ok := bytes.CutPrefix(ca.Key, []byte(wrappedCAKey))
	if err != nil || !ok {
		return ca, err
	}
	if ca.Key, err = s.n.cfg.MasterKeys.Unwrap(caKeyPurpose, wrapped); errors.Is(err, masterkey.ErrDamaged) {
		return cfs.CA{}, cfs.E("CA key in "+s.store.Dir(), cfs.Corrupt, err)
	} else if err != nil {
		return cfs.CA{}, cfs.E("CA key in "+s.store.Dir(), cfs.Denied, err)
	}
	return ca, nil
}
