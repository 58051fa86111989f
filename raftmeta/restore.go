package raftmeta

import (
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

// OpenBackup opens a file for RestoreOptions.File. Its FindKey method returns RestoreOptions.Key.
// The caller closes it.
func OpenBackup(path string) (*backup.File, error) { return backup.Open(path) }

// RestoreOptions are the inputs of Restore.
type RestoreOptions struct {
	File *backup.File
	Key  *backup.Key
	// After is the number of the cluster's last recovery or restore, if that followed the backup.
	After uint32
	// Seen holds the highest values on the devices that the caller has read.
	Seen fsm.DeviceMarks
	// NodeKey is the ID of the server's new key. It is ignored if the cluster has no certificates.
	NodeKey string
}

// Restore creates a replica in cfg.Dir from a backup, as the only voter, and returns its map. The
// directory must be new, and the caller removes it after an error.
func Restore(ctx context.Context, cfg Config, opts RestoreOptions) (_ *cfs.Map, err error) {
	h := &opts.File.Header
	if err := errors.Join(cfg.complete(), checkAfter(opts.After, h.Recoveries)); err != nil {
		return nil, err
	}
	n, err := loadNode(cfg)
	if err != nil {
		return nil, err
	}
	defer func() {
		n.loop.endStreams()
		err = errors.Join(err, n.release())
	}()
	name, err := nextKV(cfg.Dir)
	if err != nil {
		return nil, err
	}
	store, err := n.openStore(name)
	if err != nil {
		return nil, err
	}
	if err := n.state.replace(store, name); err != nil {
		return nil, err
	}
	var index uint64
	err = n.updateInSteps(func(state kv.Batch) error {
		if err := loadRows(ctx, state, opts.File, opts.Key); err != nil {
			return err
		}
		if err := errors.Join(n.enterLevel(state), checkWrappingKeys(state, cfg.MasterKeys)); err != nil {
			return err
		}
		if index, err = fsm.AppliedIndex(state); err != nil {
			return err
		}
		return fsm.Restored(state, h.ID)
	})
	if err != nil {
		return nil, err
	}
	nodes := n.Map().Nodes
	at := slices.IndexFunc(nodes, func(node cfs.Node) bool { return node.ID == cfg.NodeID })
	if at < 0 {
		return nil, cfs.Errorf("", cfs.NotFound, "the backup has no node %d: restore on a server that existed when it was taken, such as node %d", cfg.NodeID, h.Voter)
	}
	r := fsm.Recovery{
		Survivor: fsm.Member{ID: cfg.NodeID, Addr: nodes[at].Addr}, Index: index,
		Restore: &fsm.Restore{BackupNS: h.CreatedNS, Seen: opts.Seen, NodeKey: opts.NodeKey},
	}
	if err := n.rewrite(r, h.Term, max(h.Recoveries, opts.After)); err != nil {
		return nil, err
	}
	return n.Map(), nil
}

// checkWrappingKeys fails unless ring has the master key of every data key. While the master key is
// being changed, that is not the key of the backup.
func checkWrappingKeys(r fsm.Reader, ring *masterkey.Ring) error {
	keys, err := fsm.DataKeys(r)
	for _, k := range keys {
		if _, err := ring.Find(masterkey.WrappedBy(k.Secret)); err != nil {
			return cfs.Errorf("", cfs.Denied, "data key %d of the backup: %w; add --previous-master-key-file", k.ID, err)
		}
	}
	return err
}

// loadRows copies the rows of a backup into state.
func loadRows(ctx context.Context, state fsm.KV, f *backup.File, key *backup.Key) error {
	var partial []byte // at most one chunk and one pair
	err := f.Read(ctx, key, func(chunk []byte) error {
		partial = append(partial, chunk...)
		rest, err := kv.EachPair(partial, state.Set)
		partial = append(partial[:0], rest...)
		return err
	})
	if err == nil && len(partial) > 0 {
		err = cfs.Errorf("", cfs.Corrupt, "the last row of the backup is incomplete")
	}
	return err
}

// maxStepBytes bounds a batch of steppedKV. Each row counts for at least stepRowBytes.
const (
	maxStepBytes = 4 << 20
	stepRowBytes = 64
)

// steppedKV is a batch for changes of any size. It commits whenever it is full, so the change is
// not atomic.
type steppedKV struct {
	kv.Batch
	store    kv.Store
	bytes    int
	scanning int // A batch must outlive its scans.
}

// Scan implements fsm.Reader.
func (s *steppedKV) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	s.scanning++
	defer func() { s.scanning-- }()
	return s.Batch.Scan(lo, hi, fn)
}

// Set implements fsm.KV.
func (s *steppedKV) Set(key, val []byte) error {
	return s.wrote(len(key)+len(val), s.Batch.Set(key, val))
}

// Delete implements fsm.KV.
func (s *steppedKV) Delete(key []byte) error { return s.wrote(len(key), s.Batch.Delete(key)) }

func (s *steppedKV) wrote(bytes int, err error) error {
	if s.bytes += bytes + stepRowBytes; err != nil || s.bytes < maxStepBytes || s.scanning > 0 {
		return err
	}
	err = errors.Join(s.Commit(), s.Close())
	s.Batch, s.bytes = s.store.NewBatch(), 0
	return err
}

// updateInSteps changes a state that CURRENT does not name yet, and reloads the map. The loop must
// not be running.
func (n *Node) updateInSteps(change func(kv.Batch) error) error {
	s := &steppedKV{Batch: n.state.store.NewBatch(), store: n.state.store}
	err := change(s)
	if err == nil {
		err = n.enterLevel(s)
	}
	if err == nil {
		err = s.Commit()
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return err
	}
	return n.state.view(func(v kv.View) error { return n.loadMap(v) })
}
