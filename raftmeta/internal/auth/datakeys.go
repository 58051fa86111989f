package auth

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/chanlock"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// The state holds each data key wrapped by the master key. Data keys never leave the leader: it
// gives clients one derived key for each placement group.
const dataKeyPurpose = "data key"

// DataKeysConfig configures DataKeys.
type DataKeysConfig struct {
	NodeID     cfs.NodeID
	MasterKeys *masterkey.Ring // nil if this server has none
	// Current returns the current data key and the master key that wraps it, or zeros.
	Current func() (cfs.KeyID, masterkey.Fingerprint)
	// Reports returns the master keys of each server.
	Reports func() []*wirepb.ServerKeys
	Logger  *slog.Logger
}

// DataKeys manages the data keys during one term.
type DataKeys struct {
	log control.Log
	cfg DataKeysConfig
	mu  chanlock.Mutex // held while a key is added or wrapped, including the proposal

	groups groupKeys
	usage  control.ScanCache[[]*wirepb.DataKey]
}

// NewDataKeys returns a manager. The caller runs AdoptMasterKey in the control loop.
func NewDataKeys(log control.Log, cfg DataKeysConfig) *DataKeys { return &DataKeys{log: log, cfg: cfg} }

// Serve executes a request that has passed CheckKeyAction.
func (d *DataKeys) Serve(ctx context.Context, m *wirepb.Keys) (reply *wirepb.KeysReply, err error) {
	reply = &wirepb.KeysReply{}
	switch m.Action {
	case wirepb.Keys_GROUPS:
		reply.Groups, err = d.groups.list(d.log, d.unwrap)
	case wirepb.Keys_ROTATE:
		err = d.rotate(ctx, cfs.KeyID(m.Replaces))
	case wirepb.Keys_STATUS:
		reply.Servers, reply.Blockers, reply.Leader = d.cfg.Reports(), d.blockers(), uint32(d.cfg.NodeID)
		reply.Keys, err = d.usage.Read(d.log, keyUsage, sameKeys)
	default:
		err = cfs.Errorf("keys", cfs.Unsupported, "unknown action %d", m.Action)
	}
	return reply, err
}

// AddDataKeyOp returns the operation that makes a random key the current data key.
func AddDataKeyOp(wrapper *masterkey.Key) cfs.Op { return newDataKey(wrapper).Op() }

func newDataKey(wrapper *masterkey.Key) ops.AddDataKey {
	secret := make([]byte, masterkey.KeyBytes)
	rand.Read(secret) // It never fails.
	return ops.AddDataKey{Secret: wrapper.Wrap(dataKeyPurpose, secret)}
}

// beginRotationOp is AddDataKeyOp with the reserve that the rewrite of the existing data leaves.
func (d *DataKeys) beginRotationOp(wrapper *masterkey.Key) (cfs.Op, error) {
	key, m := newDataKey(wrapper), d.log.Map()
	if m.Level < cfs.LevelContainment {
		return key.Op(), nil
	}
	space, err := control.Read(d.log, func(r fsm.Reader) (*fsm.Space, error) { return fsm.MeasureSpace(r, m) })
	if err == nil {
		key.ReserveBytes = space.Reserve()
	}
	return key.Op(), err
}

func (d *DataKeys) unwrap(k cfs.DataKey) ([]byte, error) {
	secret, err := d.cfg.MasterKeys.Unwrap(dataKeyPurpose, k.Secret)
	if err != nil {
		return nil, cfs.E(fmt.Sprintf("data key %d on node %d", k.ID, d.cfg.NodeID), cfs.Denied, err)
	}
	return secret, nil
}

// blockers returns the reasons why the cluster cannot rely on the leader's master key yet.
func (d *DataKeys) blockers() (blockers []string) {
	if level := d.log.Map().Level; level < cfs.LevelVolumes {
		blockers = append(blockers, fmt.Sprintf(`the cluster is at feature level %d: upgrade every server, then run "cfs admin upgrade finish"`, level))
	}
	own := d.cfg.MasterKeys.Current().Fingerprint()
	for _, server := range d.cfg.Reports() {
		switch key := masterkey.FingerprintOf(server.Report.GetMasterKey()); {
		case server.Report == nil:
			blockers = append(blockers, fmt.Sprintf("node %d is not responding", server.Node))
		case key.IsZero():
			blockers = append(blockers, fmt.Sprintf("node %d has no master key: restart it with --master-key-file", server.Node))
		case server.Report.PlainReplica:
			blockers = append(blockers, fmt.Sprintf("node %d has not encrypted its metadata yet", server.Node))
		case key != own && !own.IsZero():
			blockers = append(blockers, fmt.Sprintf("node %d has master key %s, but node %d has %s", server.Node, key, d.cfg.NodeID, own))
		}
	}
	return blockers
}

// First returns the operation that encrypts a forming cluster from its first write, if the
// leader has a master key.
func (d *DataKeys) First(level cfs.Level) []cfs.Op {
	key := d.cfg.MasterKeys.Current()
	if key == nil || level < cfs.LevelVolumes {
		return nil
	}
	return []cfs.Op{AddDataKeyOp(key)}
}

// AdoptMasterKey waits until every server has the leader's master key. It then turns encryption
// on, or wraps the existing data keys with that key.
func (d *DataKeys) AdoptMasterKey(ctx context.Context) error {
	key := d.cfg.MasterKeys.Current()
	if _, master := d.cfg.Current(); key == nil || master == key.Fingerprint() || len(d.blockers()) > 0 {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	keys, err := control.Read(d.log, fsm.DataKeys)
	if err != nil {
		return err
	}
	if len(keys) == 0 {
		d.cfg.Logger.Info("turning encryption on: every server has the master key", "master_key", key.Fingerprint().String())
		op, err := d.beginRotationOp(key)
		if err != nil {
			return err
		}
		return control.Commit(ctx, d.log, op)
	}
	rewraps := make([]cfs.Op, len(keys))
	for i, k := range keys {
		secret, err := d.unwrap(k)
		if err != nil {
			return err
		}
		rewraps[i] = ops.AddDataKey{Replaces: uint64(k.ID), Secret: key.Wrap(dataKeyPurpose, secret)}.Op()
	}
	d.cfg.Logger.Info("wrapping the data keys with the new master key", "master_key", key.Fingerprint().String())
	return control.Commit(ctx, d.log, rewraps...)
}

// rotate adds a data key. It does nothing if the key to replace is no longer the current one,
// so a request may be repeated.
func (d *DataKeys) rotate(ctx context.Context, replaces cfs.KeyID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	current, master := d.cfg.Current()
	if current != replaces {
		return nil
	}
	if replaces == 0 {
		if blockers := d.blockers(); len(blockers) > 0 {
			return cfs.Errorf("", cfs.Busy, "cannot turn encryption on: %s", strings.Join(blockers, "; "))
		}
	}
	// While the master key is being changed, only the old one is known to every server.
	wrapper, err := d.cfg.MasterKeys.Find(cmp.Or(master, d.cfg.MasterKeys.Current().Fingerprint()))
	if err != nil {
		return cfs.E("rotate the data key", cfs.Denied, err)
	}
	op, err := d.beginRotationOp(wrapper)
	if err != nil {
		return err
	}
	reply, err := d.log.Propose(ctx, op)
	switch {
	case err != nil:
		return err
	case reply.Kind == cfs.NoSpace:
		return cfs.Errorf("", cfs.TooBig, "the cluster has its limit of %d data keys: wait for earlier rotations, or remove old backups", cfs.MaxDataKeys)
	case reply.Kind != cfs.KindOK:
		return cfs.E("rotate the data key", reply.Kind, nil)
	}
	d.cfg.Logger.Info("rotated the data key", "key", uint32(d.log.Map().Encryption.Key))
	return nil
}
