package fsm

import (
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// MaxMembers bounds the servers that have a replica.
const MaxMembers = 32

// ReadMembers lists the members by id.
func ReadMembers(r Reader) ([]Member, error) {
	t := &tx{kv: r}
	return t.members(), t.err
}

func (t *tx) members() []Member {
	var out []schema.Member
	list(t, schema.PrefixMember, schema.DecodeMember, func(m *Member) { out = append(out, *m) })
	return out
}

// Found records the first members in a new state, at a log index before which
// there is no log: who comes later needs the state of another.
func Found(kv KV, index uint64, members []Member) error {
	t := &tx{kv: kv, index: index}
	for i := range members {
		t.set(schema.MemberKey(members[i].ID), schema.EncodeMember(&members[i]))
	}
	t.setMark(schema.Applied, index)
	return errors.Join(t.err, t.commit(kv))
}

// ChangeMember applies a change of Raft's membership at a log index: m as it is
// from now on, or without it.
func ChangeMember(kv KV, index uint64, m *Member, gone bool) error {
	t := &tx{kv: kv, index: index}
	if gone {
		t.del(schema.MemberKey(m.ID))
		for _, o := range t.members() {
			if o.Replaces == m.ID {
				o.Replaces = 0
				t.set(schema.MemberKey(o.ID), schema.EncodeMember(&o))
			}
		}
	} else {
		if old, ok := load(t, schema.MemberKey(m.ID), schema.DecodeMember); ok {
			m.Replica = old.Replica // recorded since the change was proposed, perhaps
		}
		t.set(schema.MemberKey(m.ID), schema.EncodeMember(m))
	}
	t.setMark(schema.Applied, index)
	t.changeMap()
	return errors.Join(t.err, t.commit(kv))
}

// setReplica records the data of a member: anew for one that had none, else only
// for one that has the recorded data.
func (t *tx) setReplica(op *cfs.Op) cfs.Kind {
	var next cfs.UUID
	if copy(next[:], op.Value); len(op.Value)%len(next) != 0 || next == (cfs.UUID{}) {
		return cfs.Invalid
	}
	m, ok := load(t, schema.MemberKey(op.Node.ID), schema.DecodeMember)
	if !ok {
		return cfs.NotFound
	}
	if m.Replica == next {
		return cfs.KindOK
	}
	known := m.Replica == cfs.UUID{}
	for had := op.Value[len(next):]; len(had) > 0; had = had[len(next):] {
		known = known || m.Replica == cfs.UUID(had[:len(next)])
	}
	if !known {
		return cfs.Conflict
	}
	m.Replica = next
	t.set(schema.MemberKey(m.ID), schema.EncodeMember(m))
	return cfs.KindOK
}

// removeNode forgets a node that is no member, and its devices: none of them may
// be in a group. The ids of the devices may be used again by another node of the id.
func (t *tx) removeNode(id cfs.NodeID) cfs.Kind {
	if _, ok := t.get(schema.NodeKey(id)); !ok {
		return cfs.KindOK
	}
	if _, ok := t.get(schema.MemberKey(id)); ok {
		return cfs.Conflict
	}
	var devices []cfs.DeviceID
	list(t, schema.PrefixDevice, schema.DecodeDevice, func(v *cfs.Device) {
		if v.ID.Node() == id {
			devices = append(devices, v.ID)
		}
	})
	used := false
	list(t, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) {
		used = used || slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Device.Node() == id || s.Filling && s.Source.Node() == id })
	})
	if used {
		return cfs.Conflict
	}
	for _, v := range devices {
		t.del(schema.DeviceKey(v))
		t.del(schema.JobKey(v))
	}
	if kind := t.replaceKeys(&cfs.Enrolled{Node: id}); kind != cfs.KindOK {
		return kind
	}
	t.del(schema.NodeKey(id))
	t.changeMap()
	return cfs.KindOK
}

// Member is a server that has a replica of the state: a voter, or a learner that will become one.
type Member = schema.Member

// EncodeMember returns the stored form of a member, which membership changes also carry.
func EncodeMember(m *Member) []byte { return schema.EncodeMember(m) }

// DecodeMember is the inverse of EncodeMember.
func DecodeMember(b []byte) (*Member, bool) { return schema.DecodeMember(b) }
