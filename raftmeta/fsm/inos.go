package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Bounds of the inode numbers that sessions get ahead.
const (
	// MaxInoGrant bounds the numbers of one grant.
	MaxInoGrant = 1 << 20
	// MaxInoRanges bounds the grants that a session has not used up.
	MaxInoRanges = schema.MaxInoRanges
)

// grantInos gives the session numbers that nobody else gets.
func (t *tx) grantInos(op *cfs.Op, res *cfs.Result) cfs.Kind {
	if op.Index == 0 || op.Index > MaxInoGrant {
		return cfs.Invalid
	}
	have, _ := txn.Load(&t.View, schema.InosKey(t.sess), schema.DecodeInos)
	if len(have) >= schema.MaxInoRanges {
		return cfs.Overloaded
	}
	counter := t.Counter(schema.NextIno)
	r := schema.InoRange{First: t.newIno(op.Dir, counter), End: t.newIno(op.Dir, counter+op.Index)}
	if r.First >= r.End || len(have) > 0 && r.First < have[len(have)-1].End { // the client says for which directory
		return cfs.Invalid
	}
	t.SetCounter(schema.NextIno, counter+op.Index)
	t.set(schema.InosKey(t.sess), schema.EncodeInos(append(have, r)))
	res.Attr.Ino = r.First
	return cfs.KindOK
}

// takeIno uses a number that the session was given, and with it those below: it uses them in rising
// order, so that a number is used once at most whatever becomes of its inode.
func (t *tx) takeIno(i cfs.Ino) bool {
	have, _ := txn.Load(&t.View, schema.InosKey(t.sess), schema.DecodeInos)
	for len(have) > 0 && have[0].End <= i {
		have = have[1:]
	}
	if len(have) == 0 || i < have[0].First {
		return false
	}
	if have[0].First = i + 1; have[0].First == have[0].End {
		have = have[1:]
	}
	if len(have) == 0 {
		t.del(schema.InosKey(t.sess))
	} else {
		t.set(schema.InosKey(t.sess), schema.EncodeInos(have))
	}
	return true
}
