package fsm

import "github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"

// MaxMembers bounds the servers that have a replica.
const MaxMembers = 32

// ReadMembers lists the members by id.
func ReadMembers(r Reader) ([]Member, error) {
	t := inspect(r)
	return t.config().Members(), t.Err()
}

// Found records the first members in a new state, at a log index before which
// there is no log: who comes later needs the state of another.
func Found(kv KV, index uint64, members []Member) error {
	t := newTx(kv, index)
	for i := range members {
		t.set(schema.MemberKey(members[i].ID), schema.EncodeMember(&members[i]))
	}
	t.SetCounter(schema.Applied, index)
	return t.Commit(kv)
}

// ChangeMember applies a change of Raft's membership at a log index: m as it is
// from now on, or without it.
func ChangeMember(kv KV, index uint64, m *Member, gone bool) error {
	t := newTx(kv, index)
	t.editor().ChangeMember(m, gone)
	t.SetCounter(schema.Applied, index)
	return t.Commit(kv)
}

// Member is a server that has a replica of the state: a voter, or a learner that will become one.
type Member = schema.Member

// EncodeMember returns the stored form of a member, which membership changes also carry.
func EncodeMember(m *Member) []byte { return schema.EncodeMember(m) }

// DecodeMember is the inverse of EncodeMember.
func DecodeMember(b []byte) (*Member, bool) { return schema.DecodeMember(b) }
