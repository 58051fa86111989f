package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// maxSessionRows bounds the rows that one answer about sessions counts.
const maxSessionRows = 64 << 10

// sessions lists the open sessions after one, with what the state has of each.
func (t *tx) sessions(q *cfs.Query, a *cfs.Answer) {
	limit := listLimit(q.Limit)
	t.scan(schema.SessionKey(q.Session+1), []byte{schema.PrefixSession + 1}, func(k, v []byte) bool {
		if len(a.Sessions) == limit {
			a.More = true
			return false
		}
		s, ok := schema.DecodeSession(v)
		if !ok || len(k) != 9 {
			t.corrupt(k)
			return false
		}
		a.Sessions = append(a.Sessions, cfs.SessionInfo{ID: cfs.SessionID(binary.BigEndian.Uint64(k[1:])), Name: s.Name,
			OpenedNS: s.OpenedNS, LowWater: s.LowWater, Floor: s.Floor, Key: s.Key})
		return true
	})
	rows := uint64(0)
	for i := range a.Sessions {
		s := &a.Sessions[i]
		s.Replies = t.count(schema.ReplyKey(s.ID, 0), schema.ReplyKey(s.ID+1, 0))
		s.Holds = t.count(schema.HeldByKey(s.ID, 0), schema.HeldByKey(s.ID+1, 0))
		s.Locks = t.count(schema.Key(schema.PrefixLockedBy, uint64(s.ID)), schema.Key(schema.PrefixLockedBy, uint64(s.ID)+1))
		if rows += s.Replies + s.Holds + s.Locks; rows > maxSessionRows && i+1 < len(a.Sessions) {
			a.Sessions, a.More = a.Sessions[:i+1], true
			return
		}
	}
}

// count is how many rows there are in [lo, hi).
func (t *tx) count(lo, hi []byte) (n uint64) {
	t.scan(lo, hi, func(_, _ []byte) bool {
		n++
		return true
	})
	return n
}

// SessionName returns the name of a session, or "" if it is not open.
func SessionName(r Reader, id cfs.SessionID) (string, error) {
	t := &tx{kv: r}
	if s, ok := load(t, schema.SessionKey(id), schema.DecodeSession); ok {
		return s.Name, nil
	}
	return "", t.err
}
