package fsm

import "github.com/claudefs/claudefs/cfs"

// maxSuspendedFiles is the number of inodes that fit in the value of an operation.
const maxSuspendedFiles = cfs.MaxXattrValue/8 - 1

// Suspension is the record of a session whose client has been silent for longer than any of its
// leases last. A leader may end such a session without waiting.
type Suspension struct {
	// Written lists the files that the client may have open for writing.
	Written []cfs.Ino
	// Complete is false if there may be others.
	Complete bool
}

func suspensionKey(id cfs.SessionID) []byte { return key1(prefixSuspension, uint64(id)) }

// Encode returns the value for cfs.OpSuspendSession. A list that does not fit becomes incomplete.
func (s Suspension) Encode() []byte {
	if len(s.Written) > maxSuspendedFiles {
		s = Suspension{}
	}
	e := newEnc(2 + 8*len(s.Written))
	e.bool(s.Complete)
	for _, i := range s.Written {
		e.u64(uint64(i))
	}
	return e.b
}

func decodeSuspension(b []byte) (*Suspension, bool) {
	d := newDec(b)
	s := &Suspension{Complete: d.bool()}
	for range len(d.b) / 8 {
		s.Written = append(s.Written, cfs.Ino(d.u64()))
	}
	return s, d.ok() && len(s.Written) <= maxSuspendedFiles
}

// ReadSuspension returns nil if the session is not suspended.
func ReadSuspension(r Reader, id cfs.SessionID) (*Suspension, error) {
	t := &tx{kv: r}
	if s, ok := load(t, suspensionKey(id), decodeSuspension); ok {
		return s, nil
	}
	return nil, t.err
}

func (t *tx) suspendSession(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	_, open := t.get(sessionKey(op.Sess))
	switch _, valid := decodeSuspension(op.Value); {
	case !open:
		return cfs.NoSession
	case len(op.Value) == 0:
		t.del(suspensionKey(op.Sess))
	case valid:
		t.set(suspensionKey(op.Sess), op.Value)
	default:
		return cfs.Invalid
	}
	return cfs.KindOK
}
