package raftmeta

import (
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/raftmeta/wal"
)

// IsBlank reports whether dir has no replica, or a stopped seed's replica that has never voted and
// holds only the state that every seed starts with. It needs no master key, and changes nothing.
func IsBlank(dir string) (bool, error) {
	cur, err := readCurrent(dir)
	if err != nil {
		return false, err
	}
	if cur != nil && !cur.isInitial() {
		return false, nil
	}
	return wal.IsBlank(filepath.Join(dir, walName))
}

// isInitial reports whether bootstrap created the state for a seed.
func (c *current) isInitial() bool { return c.index == firstIndex && c.term == 0 }

// discardIfUnreadable removes a blank replica that is encrypted with a master key which the seed no
// longer has, so that it starts again with the right one. It reports whether it did.
//
// The REPLICA file stays, because a leader may have recorded the name in it.
func (n *Node) discardIfUnreadable(cur *current) (bool, error) {
	dir := n.cfg.Dir
	if n.cfg.MasterKeys == nil || len(n.cfg.Seeds) == 0 {
		return false, nil
	}
	key, err := kv.KeyOf(filepath.Join(dir, cur.kv))
	if err != nil || key.IsZero() || n.cfg.MasterKeys.Has(key) {
		return false, nil // Opening the state reports the error.
	}
	if blank, err := IsBlank(dir); !blank {
		return false, err
	}
	n.log.Warn("the master key has changed; creating the replica again, because it has never voted", "previous_key", key.String())
	// The log goes first: a log without CURRENT looks like lost metadata.
	for _, name := range []string{walName, currentName} {
		if err = hostfs.RemoveAll(filepath.Join(dir, name)); err == nil {
			err = durable.SyncDir(dir)
		}
		if err != nil {
			return false, cfs.E("discard the blank replica in "+dir, cfs.KindOf(err), err)
		}
	}
	return true, nil
}
