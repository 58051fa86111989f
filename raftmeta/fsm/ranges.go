package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Range leases live in the leader's memory. The state records only which sessions may hold some on
// which files, so that a new leader knows whom to recall.

func (t *tx) setRangeHolder(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	switch key := schema.RangeHolderKey(t.sess, op.Ino); {
	case !ops.AsRangeHolder(op).Holds:
		t.del(key)
	case len(t.rangedFiles(t.sess)) >= cfs.MaxRangedFiles:
		return cfs.NoSpace
	default:
		t.set(key, []byte{schema.RecordVersion})
	}
	return cfs.KindOK
}

func (vw *view) rangedFiles(id cfs.SessionID) (files []cfs.Ino) {
	vw.Scan(schema.RangeHolderKey(id, 0), schema.RangeHolderKey(id+1, 0), func(k, _ []byte) bool {
		files = append(files, schema.InoAt(k, 9))
		return true
	})
	return files
}

// RangedFiles returns the files on which a session may hold range leases.
func RangedFiles(r Reader, id cfs.SessionID) ([]cfs.Ino, error) {
	t := inspect(r)
	return t.rangedFiles(id), t.Err()
}

// MayLeaseRange reports whether a session may get a range lease on a file. The file must have no
// privileges that a write would have to clear.
func MayLeaseRange(r Reader, id cfs.SessionID, i cfs.Ino) (a cfs.Attr, ok bool, err error) {
	t := inspect(r)
	n, exists := t.inode(i)
	if _, recorded := t.Get(schema.RangeHolderKey(id, i)); !exists || !recorded {
		return a, false, t.Err()
	}
	_, capability := t.Get(schema.XattrKey(i, perm.CapabilityXattr))
	return n.Attr, n.IsRegular() && !capability && !perm.HasSetID(n.Mode) && t.owner(&n.Attr) == 0 && t.absence(id).Absence == 0, t.Err()
}
