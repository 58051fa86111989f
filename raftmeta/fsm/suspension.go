package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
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
	asked := ops.AsReplay(op)
	if _, open := t.Get(schema.SessionKey(asked.Session)); !open {
		return cfs.NoSession
	}
	breaksLease := asked.Step == cfs.ReplayBreakLease && t.features().delegates
	breaksOwner := asked.Step == cfs.ReplayBreakOwner && t.features().contained
	if asked.Step != cfs.ReplayRelease && !breaksLease && !breaksOwner {
		return t.absences.apply(asked)
	}
	switch _, suspended := t.Get(schema.SuspensionKey(asked.Session)); {
	case !suspended:
	case breaksOwner:
		t.locks.breakOwner(asked.Session, asked.Ino, asked.LockKind, asked.LockOwner)
	case breaksLease:
		t.locks.breakLease(asked.Session, asked.Ino, asked.LockKind)
	default:
		t.releaseHolds(asked.Session)
	}
	return cfs.KindOK
}
