package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// maxSessionRows bounds the rows that one answer about sessions counts.
const maxSessionRows = 64 << 10

// sessions lists the open sessions after an ID, with their row counts.
func (qr *querier) sessions(q *cfs.Query, a *cfs.Answer) {
	limit := listLimit(q.Limit)
	qr.Scan(schema.SessionKey(q.Session+1), []byte{schema.PrefixSession + 1}, func(k, v []byte) bool {
		if len(a.Sessions) == limit {
			a.More = true
			return false
		}
		s, ok := schema.DecodeSession(v)
		if !ok || len(k) != 9 {
			qr.Corrupt(k)
			return false
		}
		a.Sessions = append(a.Sessions, cfs.SessionInfo{ID: cfs.SessionID(binary.BigEndian.Uint64(k[1:])), Name: s.Name,
			OpenedNS: s.OpenedNS, LowWater: s.LowWater, Floor: s.Floor, Key: s.Key})
		return true
	})
	rows := uint64(0)
	for i := range a.Sessions {
		s := &a.Sessions[i]
		s.Replies = qr.Count(schema.ReplyKey(s.ID, 0), schema.ReplyKey(s.ID+1, 0))
		s.Holds = qr.Count(schema.HeldByKey(s.ID, 0), schema.HeldByKey(s.ID+1, 0))
		s.Locks = qr.Count(schema.Key(schema.PrefixLockedBy, uint64(s.ID)), schema.Key(schema.PrefixLockedBy, uint64(s.ID)+1))
		if rows += s.Replies + s.Holds + s.Locks; rows > maxSessionRows && i+1 < len(a.Sessions) {
			a.Sessions, a.More = a.Sessions[:i+1], true
			return
		}
	}
}

// ReadSession returns a session, or the zero Session if it is not open.
func ReadSession(r Reader, id cfs.SessionID) (Session, error) {
	t := inspect(r)
	if s, ok := txn.Load(&t.View, schema.SessionKey(id), schema.DecodeSession); ok {
		return describeSession(id, s), nil
	}
	return Session{}, t.Err()
}

// SessionName returns the name of a session, or "" if it is not open.
func SessionName(r Reader, id cfs.SessionID) (string, error) {
	s, err := ReadSession(r, id)
	return s.Name, err
}
