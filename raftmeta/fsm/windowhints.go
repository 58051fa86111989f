package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// The leader keeps a queue of files for the restriper outside the state. This file has what the
// queue needs to know.

// WindowHints receives the changes that can make files worth restriping.
type WindowHints interface {
	// File reports new extents.
	File(cfs.Ino)
	// Stripe reports that a stripe has dead bytes and may belong to any files, or that it was deleted.
	Stripe(key []byte, sparse bool)
	// AllFiles reports that a snapshot or backup no longer keeps stripes in place.
	AllFiles()
}

// HintWindows reports the changes of the last command, which is cmd.
func (m *Machine) HintWindows(cmd *cfs.Command, to WindowHints) {
	// The dead bytes that an overwrite leaves in an unshared stripe are found through its own file.
	overwrite := len(cmd.Ops) > 0 && (cmd.Ops[0].Kind == cfs.OpWrite || cmd.Ops[0].Kind == cfs.OpSwap)
	for key, val := range m.t.Written {
		switch table := key[0]; {
		case val == nil && (table == schema.PrefixSnapshot || table == schema.PrefixBackup):
			to.AllFiles()
		case val == nil && table == schema.PrefixStripe:
			to.Stripe(key, false)
		case table == schema.PrefixStripe:
			if s, ok := schema.DecodeStripe(val); ok && hasDeadBytes(s, sparseRatio) && (s.Shared || !overwrite) {
				to.Stripe(key, true)
			}
		case val != nil && table == schema.PrefixExtent:
			if x, _ := schema.DecodeExtentInPlace(schema.Uint64(key[13:]), val); x.Kind != cfs.ExtentInline || x.Off > 0 {
				to.File(schema.InoAt(key, 1))
			}
		}
	}
}

// AnySparse reports whether one of the stripes from WindowHints.Stripe still has dead bytes.
func AnySparse(r Reader, keys []string) (bool, error) {
	t := inspect(r)
	sparse := slices.ContainsFunc(keys, func(key string) bool {
		s, ok := txn.Load(&t.View, []byte(key), schema.DecodeStripe)
		return ok && hasDeadBytes(s, sparseRatio)
	})
	return sparse, t.Err()
}
