package raftmeta

import (
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The state holds each data key wrapped by the master key. Data keys never leave the leader: it
// gives clients one derived key for each placement group.
const dataKeyPurpose = "data key"

// newDataKey returns the operation that makes a random key the current data key.
func newDataKey(wrapper *masterkey.Key) cfs.Op {
	secret := make([]byte, masterkey.KeyBytes)
	rand.Read(secret) // It never fails.
	return cfs.Op{Kind: cfs.OpAddDataKey, Value: wrapper.Wrap(dataKeyPurpose, secret)}
}

func (n *Node) dataKeys() (keys []cfs.DataKey, err error) {
	err = n.state.view(func(v kv.View) error {
		keys, err = fsm.DataKeys(v)
		return err
	})
	return keys, err
}

// serveKeys answers wire.OpKeys.
func (n *Node) serveKeys(ctx context.Context, r *wire.Request) (wire.Response, error) {
	const op = "keys"
	var m wirepb.Keys
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	if err := n.checkRole(r.Peer, op, func(role cfs.Role) bool { return mayUseKeys(role, m.Action) }); err != nil {
		return wire.Response{}, err
	}
	if err := n.confirm(ctx, op); err != nil {
		return wire.Response{}, err
	}
	d := n.duties.Load()
	if d == nil {
		return wire.Response{}, n.notLeader(op)
	}
	reply := &wirepb.KeysReply{}
	var err error
	switch m.Action {
	case wirepb.Keys_GROUPS:
		err = n.state.view(func(v kv.View) (err error) {
			reply.Groups, err = n.groupKeys(v)
			return err
		})
	case wirepb.Keys_ROTATE:
		err = d.rotateKey(ctx, cfs.KeyID(m.Replaces))
	case wirepb.Keys_STATUS:
		err = d.keyStatus(reply)
	default:
		err = cfs.Errorf(op, cfs.Unsupported, "unknown action %d", m.Action)
	}
	if err != nil {
		return wire.Response{}, err
	}
	return wire.Response{Body: reply}, nil
}

func mayUseKeys(role cfs.Role, action wirepb.Keys_Action) bool {
	switch action {
	case wirepb.Keys_STATUS:
		return true
	case wirepb.Keys_GROUPS:
		return role != cfs.RoleMonitor
	}
	return role == cfs.RoleAdmin || role == cfs.RoleStorage
}

// groupKeys derives the key of every encrypted group.
func (n *Node) groupKeys(r fsm.Reader) (list []*wirepb.GroupKey, err error) {
	m, err := fsm.ReadMap(r)
	if err != nil {
		return nil, err
	}
	keys, err := fsm.DataKeys(r)
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		secret, err := n.unwrap(k)
		if err != nil {
			return nil, err
		}
		for _, g := range m.Groups {
			if g.Key != k.ID {
				continue
			}
			key, err := hkdf.Key(sha256.New, secret, g.Salt[:], fmt.Sprint("claudefs group ", uint32(g.ID)), masterkey.KeyBytes)
			if err != nil {
				return nil, err
			}
			list = append(list, &wirepb.GroupKey{Group: uint32(g.ID), Salt: g.Salt[:], Key: key})
		}
	}
	return list, nil
}

func (n *Node) unwrap(k cfs.DataKey) ([]byte, error) {
	secret, err := n.cfg.MasterKeys.Unwrap(dataKeyPurpose, k.Secret)
	if err != nil {
		return nil, cfs.E(fmt.Sprintf("data key %d on node %d", k.ID, n.cfg.NodeID), cfs.Denied, err)
	}
	return secret, nil
}

// keyBlockers returns the reasons why the cluster cannot rely on the leader's master key yet.
func (d *duties) keyBlockers() (blockers []string) {
	if level := d.n.Map().Level; level < cfs.LevelVolumes {
		blockers = append(blockers, fmt.Sprintf(`the cluster is at feature level %d: upgrade every server, then run "cfs admin upgrade finish"`, level))
	}
	own := d.n.MasterKey()
	for _, s := range d.topology.KeyReports() {
		switch key := masterkey.FingerprintOf(s.Report.GetMasterKey()); {
		case s.Report == nil:
			blockers = append(blockers, fmt.Sprintf("node %d is not responding", s.Node))
		case key.IsZero():
			blockers = append(blockers, fmt.Sprintf("node %d has no master key: restart it with --master-key-file", s.Node))
		case s.Report.PlainReplica:
			blockers = append(blockers, fmt.Sprintf("node %d has not encrypted its metadata yet", s.Node))
		case key != own && !own.IsZero():
			blockers = append(blockers, fmt.Sprintf("node %d has master key %s, but node %d has %s", s.Node, key, d.n.cfg.NodeID, own))
		}
	}
	return blockers
}

// firstDataKey returns the operation that encrypts a forming cluster from its first write, if the
// leader has a master key.
func (d *duties) firstDataKey(level cfs.Level) []cfs.Op {
	key := d.n.cfg.MasterKeys.Current()
	if key == nil || level < cfs.LevelVolumes {
		return nil
	}
	return []cfs.Op{newDataKey(key)}
}

// adoptMasterKey waits until every server has the leader's master key. It then turns encryption
// on, or wraps the existing data keys with that key.
func (d *duties) adoptMasterKey(ctx context.Context) error {
	key := d.n.cfg.MasterKeys.Current()
	if key == nil || d.n.mapNow.Load().masterKey == key.Fingerprint() || len(d.keyBlockers()) > 0 {
		return nil
	}
	d.keyChange.Lock()
	defer d.keyChange.Unlock()
	keys, err := d.n.dataKeys()
	if err != nil {
		return err
	}
	if len(keys) == 0 {
		d.n.log.Info("turning encryption on: every server has the master key", "master_key", key.Fingerprint().String())
		return control.Commit(ctx, d.n.raftLog, newDataKey(key))
	}
	ops := make([]cfs.Op, len(keys))
	for i, k := range keys {
		secret, err := d.n.unwrap(k)
		if err != nil {
			return err
		}
		ops[i] = cfs.Op{Kind: cfs.OpAddDataKey, Index: uint64(k.ID), Value: key.Wrap(dataKeyPurpose, secret)}
	}
	d.n.log.Info("wrapping the data keys with the new master key", "master_key", key.Fingerprint().String())
	return control.Commit(ctx, d.n.raftLog, ops...)
}

// rotateKey adds a data key. It does nothing if the key to replace is no longer the current one,
// so a request may be repeated.
func (d *duties) rotateKey(ctx context.Context, replaces cfs.KeyID) error {
	d.keyChange.Lock()
	defer d.keyChange.Unlock()
	now := d.n.mapNow.Load()
	if now.m.Encryption.Key != replaces {
		return nil
	}
	if replaces == 0 {
		if blockers := d.keyBlockers(); len(blockers) > 0 {
			return cfs.Errorf("", cfs.Busy, "cannot turn encryption on: %s", strings.Join(blockers, "; "))
		}
	}
	// While the master key is being changed, only the old one is known to every server.
	wrapper, err := d.n.cfg.MasterKeys.Find(cmp.Or(now.masterKey, d.n.MasterKey()))
	if err != nil {
		return cfs.E("rotate the data key", cfs.Denied, err)
	}
	reply, err := d.n.own(ctx, newDataKey(wrapper))
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d data keys: wait for earlier rotations, or remove old backups", cfs.MaxDataKeys)
	case reply.Kind != cfs.KindOK:
		return cfs.E("rotate the data key", reply.Kind, nil)
	}
	d.n.log.Info("rotated the data key", "key", uint32(d.n.Map().Encryption.Key))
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
	reply, err := new(fsm.Machine).Apply(state, r.Index, n.cfg.Clock.Now().UnixNano(), &cfs.Command{Ops: []cfs.Op{newDataKey(wrapper)}})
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
