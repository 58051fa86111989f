package raftmeta

import (
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Three checks keep a server without the master key out of an encrypted cluster:
//
//   - checkPeerKey denies its heartbeats, so its replica is not admitted and it exits.
//   - checkSeedKey keeps it from forming a cluster with seeds that have a key.
//   - checkPlainReplica makes a replica in plain text refuse the log and the snapshots.

// wrappingKey returns the master key that wraps the data keys in r, or zero if there are none. One
// command wraps them all, so they agree.
func wrappingKey(m *cfs.Map, r fsm.Reader) (masterkey.Fingerprint, error) {
	if m.Encryption.Key == 0 {
		return masterkey.Fingerprint{}, nil
	}
	keys, err := fsm.DataKeys(r)
	if len(keys) == 0 {
		return masterkey.Fingerprint{}, err
	}
	return masterkey.WrappedBy(keys[0].Secret), err
}

// checkWrappingKey refuses to open a replica that cannot unwrap its data keys. If the state lags
// behind the log, the remaining entries may wrap them with a key that the server does have.
func (n *Node) checkWrappingKey(lagging bool) error {
	switch key := n.mapNow.Load().masterKey; {
	case key.IsZero() || n.cfg.MasterKeys.Has(key):
	case n.cfg.MasterKeys == nil:
		return cfs.E("open "+n.cfg.Dir, cfs.Denied, masterkey.Mismatch(key, n.MasterKey()))
	case !lagging:
		return cfs.Errorf("open "+n.cfg.Dir, cfs.Denied,
			"the change of the master key is not complete: pass key %s with --previous-master-key-file", key)
	}
	return nil
}

// RequiredKey returns the master key that another server must have, or zero if it needs none.
func (n *Node) RequiredKey() masterkey.Fingerprint {
	now := n.mapNow.Load()
	if now.masterKey.IsZero() {
		if n.standing.blank && n.votes() && !fsm.Formed(now.m.Nodes) {
			return n.MasterKey()
		}
		return masterkey.Fingerprint{}
	}
	if !n.cfg.MasterKeys.Has(now.masterKey) { // This replica has yet to apply a change of the key.
		return n.MasterKey()
	}
	return now.masterKey
}

// checkPeerKey denies the heartbeats of a server that lacks the required master key. Raft messages
// are exempt, because a lagging replica must be able to learn that the key has changed.
func (n *Node) checkPeerKey(p *wire.Peer) error {
	want := n.RequiredKey()
	if p == nil || p.NodeID == 0 || want.IsZero() || p.MasterKey == want || p.PreviousMasterKey == want {
		return nil
	}
	return cfs.E(fmt.Sprint("node ", p.NodeID), cfs.Denied, fmt.Errorf("the cluster is %w", masterkey.Mismatch(want, p.MasterKey)))
}

// checkSeedKey compares this server's master key with that of another seed of a new cluster. If
// both have one, the majority decides.
func (n *Node) checkSeedKey(seed *wirepb.StatusReply) error {
	theirs := masterkey.FingerprintOf(seed.MasterKey)
	if theirs.IsZero() || !n.MasterKey().IsZero() {
		return nil
	}
	return cfs.Errorf("start", cfs.Denied, "seed node %d is %w", seed.NodeId, masterkey.Mismatch(theirs, n.MasterKey()))
}

// encrypted reports whether the cluster is encrypted, as far as this replica has applied the log.
func (n *Node) encrypted() bool { return n.Map().Encryption.Key != 0 }

// checkPlainReplica returns an error if the cluster is encrypted and this replica is not.
func (n *Node) checkPlainReplica(op string, encrypted bool) error {
	if encrypted && n.cfg.MasterKeys == nil {
		return cfs.Errorf(op, cfs.Denied, "the cluster is encrypted, but node %d has no master key", n.cfg.NodeID)
	}
	return nil
}
