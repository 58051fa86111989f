package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// MarksAreRedundant reports whether the floor and the low-water mark of a command rule out nothing
// new: the session has that floor already, and every command below the mark has been applied. The
// caller vouches for the commands below from. It returns false if the session is not open.
func MarksAreRedundant(r Reader, c *cfs.Command, from uint64) (bool, error) {
	t := inspect(r)
	s, ok := txn.Load(&t.View, schema.SessionKey(c.Session), schema.DecodeSession)
	if !ok || c.Floor > s.Floor {
		return false, t.Err()
	}
	for seq := max(from, s.LowWater); seq < c.LowWater; seq++ {
		if _, applied := t.Get(schema.ReplyKey(c.Session, seq)); !applied {
			return false, t.Err()
		}
	}
	return true, t.Err()
}
