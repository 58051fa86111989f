package raftmeta

import (
	"cmp"
	"errors"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/auth"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// StateKey returns the fingerprint of the master key that encrypts the stopped replica in dir. It
// is zero if the replica is in plain text or does not exist. StateKey changes nothing.
func StateKey(dir string) (masterkey.Fingerprint, error) {
	cur, err := readCurrent(dir)
	if cur == nil {
		return masterkey.Fingerprint{}, err
	}
	return kv.KeyOf(filepath.Join(dir, cur.kv))
}

// MasterKey returns the fingerprint of the key that encrypts the replica, or zero for plain text.
func (n *Node) MasterKey() masterkey.Fingerprint { return n.cfg.MasterKeys.Current().Fingerprint() }

// rekeyState rewrites the closed state under the current master key, unless it is already. The copy
// takes effect when CURRENT is replaced, so a crash leaves one complete state. wal.Open does the
// same for the log.
func (n *Node) rekeyState(cur *current) error {
	dir, old := n.cfg.Dir, filepath.Join(n.cfg.Dir, cur.kv)
	key, err := kv.KeyOf(old)
	if err != nil || key == n.MasterKey() {
		return err
	}
	if !key.IsZero() {
		if _, err := n.cfg.MasterKeys.Find(key); err != nil {
			return cfs.E("open "+dir, cfs.Denied, err)
		}
	}
	start := time.Now()
	n.log.Info("encrypting the metadata", "master_key", n.MasterKey().String())
	if cur.kv, err = nextKV(dir); err != nil {
		return cfs.E("encrypt "+dir, cfs.KindOf(err), err)
	}
	if err := kv.Rekey(old, filepath.Join(dir, cur.kv), n.cfg.MasterKeys); err != nil {
		return errors.Join(err, hostfs.RemoveAll(filepath.Join(dir, cur.kv)))
	}
	if err := writeCurrent(dir, cur); err != nil {
		return err
	}
	if err := hostfs.RemoveAll(old); err != nil {
		return cfs.E("remove "+old, cfs.KindOf(err), err)
	}
	n.log.Info("encrypted the metadata", "took", time.Since(start))
	return nil
}

// renewDataKey gives a recovered state a new data key, because the lost history may have retired
// the current one. The key may get the ID of a lost key. That is harmless: shards name only their
// group, and the recovery has closed all groups.
//
// A restore with a master key also turns encryption on, as the first start of a cluster does.
func (n *Node) renewDataKey(state fsm.KV, r fsm.Recovery) error {
	const op = "create a data key"
	master := n.mapNow.Load().masterKey // All data keys must have the same one.
	if r.Restore != nil {
		master = cmp.Or(master, n.MasterKey())
	}
	if master.IsZero() {
		return nil
	}
	wrapper, err := n.cfg.MasterKeys.Find(master)
	if err != nil {
		return cfs.Errorf(op, cfs.Denied, "%w; add --previous-master-key-file", err)
	}
	reply, err := new(fsm.Machine).Apply(state, r.Index, n.cfg.Clock.Now().UnixNano(), &cfs.Command{Ops: []cfs.Op{auth.AddDataKeyOp(wrapper)}})
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace: // The limit must not prevent a recovery.
		n.log.Warn(`the data key is unchanged, because the cluster has its limit of keys: remove old backups, then run "cfs admin key rotate"`)
	case reply.Kind != cfs.KindOK:
		return cfs.E(op, reply.Kind, nil)
	}
	return nil
}
