package config

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Members returns the Raft members by ID.
func (r Reader) Members() []schema.Member {
	var out []schema.Member
	txn.List(r.View, schema.PrefixMember, schema.DecodeMember, func(m *schema.Member) { out = append(out, *m) })
	return out
}

// ChangeMember stores a member, or removes it.
func (ed Editor) ChangeMember(m *schema.Member, gone bool) {
	if gone {
		ed.Delete(schema.MemberKey(m.ID))
		for _, o := range ed.Members() {
			if o.Replaces == m.ID {
				o.Replaces = 0
				ed.Put(schema.MemberKey(o.ID), schema.EncodeMember(&o))
			}
		}
	} else {
		if old, ok := txn.Load(ed.View, schema.MemberKey(m.ID), schema.DecodeMember); ok {
			m.Replica = old.Replica // it may have changed since the proposal
		}
		ed.Put(schema.MemberKey(m.ID), schema.EncodeMember(m))
	}
	ed.ChangeMap()
}

// setReplica records the new incarnation of a member's data directory. op.Value has it first,
// followed by earlier ones, which must include the recorded one.
func (ed Editor) setReplica(op *cfs.Op) cfs.Kind {
	var next cfs.UUID
	if copy(next[:], op.Value); len(op.Value)%len(next) != 0 || next == (cfs.UUID{}) {
		return cfs.Invalid
	}
	m, ok := txn.Load(ed.View, schema.MemberKey(op.Node.ID), schema.DecodeMember)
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
	ed.Put(schema.MemberKey(m.ID), schema.EncodeMember(m))
	return cfs.KindOK
}

// removeNode deletes a node and its devices, unless it is a member or a group uses them. Their IDs
// may be reused.
func (ed Editor) removeNode(id cfs.NodeID) cfs.Kind {
	if _, ok := ed.Get(schema.NodeKey(id)); !ok {
		return cfs.KindOK
	}
	if _, ok := ed.Get(schema.MemberKey(id)); ok {
		return cfs.Conflict
	}
	var devices []cfs.DeviceID
	txn.List(ed.View, schema.PrefixDevice, schema.DecodeDevice, func(v *cfs.Device) {
		if v.ID.Node() == id {
			devices = append(devices, v.ID)
		}
	})
	used := false
	txn.List(ed.View, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) {
		used = used || slices.ContainsFunc(g.Slots, func(s cfs.Slot) bool { return s.Device.Node() == id || s.Filling && s.Source.Node() == id })
	})
	if used {
		return cfs.Conflict
	}
	for _, v := range devices {
		ed.Delete(schema.DeviceKey(v))
		ed.Delete(schema.JobKey(v))
	}
	if kind := ed.replaceKeys(&cfs.Enrolled{Node: id}); kind != cfs.KindOK {
		return kind
	}
	ed.Delete(schema.NodeKey(id))
	ed.ChangeMap()
	return cfs.KindOK
}

// KeepOnly makes survivor the only member.
func (ed Editor) KeepOnly(survivor schema.Member) {
	for _, m := range ed.Members() {
		ed.Delete(schema.MemberKey(m.ID))
		if m.ID == survivor.ID || m.Learner {
			continue
		}
		ed.markDown(m.ID)
		if k := ed.replaceKeys(&cfs.Enrolled{Node: m.ID}); k != cfs.KindOK {
			ed.Fail(cfs.Errorf("recover", k, "cannot revoke the keys of node %d", m.ID))
		}
	}
	survivor.Learner, survivor.Replaces = false, 0
	ed.Put(schema.MemberKey(survivor.ID), schema.EncodeMember(&survivor))
}

// markDown marks a node and its devices as down, so that a replacement can enrol under its ID.
func (ed Editor) markDown(id cfs.NodeID) {
	if n, ok := txn.Load(ed.View, schema.NodeKey(id), schema.DecodeNode); ok && n.State < cfs.StateDown {
		n.State = cfs.StateDown
		ed.Put(schema.NodeKey(id), schema.EncodeNode(n))
	}
	for _, d := range ed.Devices() {
		if d.ID.Node() == id && d.State < cfs.StateDown {
			d.State = cfs.StateDown
			ed.Put(schema.DeviceKey(d.ID), schema.EncodeDevice(d))
		}
	}
}
