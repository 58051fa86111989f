package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Suspension is the record of a session whose client has been silent for longer than its leases
// last.
type Suspension = schema.Suspension

// ReadSuspension returns nil if the session is not suspended.
func ReadSuspension(r Reader, id cfs.SessionID) (*Suspension, error) {
	t := inspect(r)
	if s, ok := txn.Load(&t.View, schema.SuspensionKey(id), schema.DecodeSuspension); ok {
		return s, nil
	}
	return nil, t.Err()
}

func (t *tx) suspendSession(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	_, open := t.Get(schema.SessionKey(op.Sess))
	switch _, valid := schema.DecodeSuspension(op.Value); {
	case !open:
		return cfs.NoSession
	case len(op.Value) == 0:
		t.del(schema.SuspensionKey(op.Sess))
	case valid:
		t.set(schema.SuspensionKey(op.Sess), op.Value)
		t.absences.begin(op.Sess)
	default:
		return cfs.Invalid
	}
	return cfs.KindOK
}

func (t *tx) replayStep(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if _, open := t.Get(schema.SessionKey(op.Sess)); !open {
		return cfs.NoSession
	}
	step := cfs.ReplayStep(op.Flags)
	breaks := step == cfs.ReplayBreakLease && t.features().delegates || step == cfs.ReplayBreakOwner && t.features().contained
	if step != cfs.ReplayRelease && !breaks {
		return t.absences.apply(op)
	}
	switch _, suspended := t.Get(schema.SuspensionKey(op.Sess)); {
	case !suspended:
	case step == cfs.ReplayRelease:
		t.releaseHolds(op.Sess)
	case step == cfs.ReplayBreakOwner:
		t.locks.breakOwner(op.Sess, op.Ino, op.Lock.Kind, op.Lock.Owner)
	default:
		t.locks.breakLease(op.Sess, op.Ino, op.Lock.Kind)
	}
	return cfs.KindOK
}
