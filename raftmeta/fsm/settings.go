package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (t *tx) inlineLimit() uint64 { return max(t.mark(schema.InlineLimit), MaxInlineBytes) }

// ReadInlineLimit returns the limit on the inline data of all files.
func ReadInlineLimit(r Reader) (uint64, error) {
	t := &tx{kv: r}
	limit := t.inlineLimit()
	return limit, t.err
}

func (t *tx) setInlineLimit(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	t.setMark(schema.InlineLimit, op.Index)
	return cfs.KindOK
}

func (t *tx) settings() cfs.Settings {
	replicated, site := t.site()
	return cfs.Settings{
		Replicated:     replicated,
		Site:           site,
		ReadOnly:       t.mark(schema.ReadOnly) != 0,
		Redundancy:     cfs.Redundancy(t.mark(schema.Redundancy)),
		AutoRedundancy: t.mark(schema.AutoRedundancy) != 0,
		ReclaimHeld:    t.mark(schema.ReclaimHeld) != 0,
		Recoveries:     uint32(t.mark(schema.Recoveries)),
	}
}

func (t *tx) setFlag(name string, on bool) {
	if on {
		t.setMark(name, 1)
	} else {
		t.del(schema.CounterKey(name))
	}
}

// setSettings stores the settings. It also stores the identity in op.Value, if the cluster has not
// formed yet: after that, devices may be bound to the existing one.
func (t *tx) setSettings(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	s := op.Settings
	if s.Redundancy > cfs.RedundancyNone || len(op.Value) != 0 && len(op.Value) != len(cfs.UUID{}) {
		return cfs.Invalid
	}
	if len(op.Value) > 0 {
		var nodes []cfs.Node
		list(t, schema.PrefixNode, schema.DecodeNode, func(n *cfs.Node) { nodes = append(nodes, *n) })
		if _, ok := t.get(schema.CounterKey(schema.Identity)); ok || Formed(nodes) {
			return cfs.Conflict
		}
		t.set(schema.CounterKey(schema.Identity), op.Value)
	}
	if k := t.setSite(s); k != cfs.KindOK {
		return k
	}
	t.setMark(schema.Redundancy, uint64(s.Redundancy))
	t.setFlag(schema.AutoRedundancy, s.AutoRedundancy)
	t.setFlag(schema.ReclaimHeld, s.ReclaimHeld)
	t.changeMap()
	return cfs.KindOK
}

// Formed reports whether a server's heartbeat has been recorded. Enrolment adds a node to the map
// before that, but without an address.
func Formed(nodes []cfs.Node) bool {
	return slices.ContainsFunc(nodes, func(n cfs.Node) bool { return n.Addr != "" })
}

// clusterIdentity returns the identity of the cluster whose name and nodes are in m, or zero if it
// has none yet. A cluster that formed below cfs.LevelLayouts could not store one. Its identity is a
// hash of values that never change: its name, the nanosecond at which it formed, and its CA.
func (t *tx) clusterIdentity(m *cfs.Map) (id cfs.UUID) {
	if v, ok := t.get(schema.CounterKey(schema.Identity)); ok {
		copy(id[:], v)
		return id
	}
	ca, hasCA := load(t, schema.CAKey(), schema.DecodeCA)
	root, hasRoot := t.inode(cfs.RootIno)
	if !hasCA || !hasRoot || !Formed(m.Nodes) {
		return id
	}
	sum := sha256.Sum256(slices.Concat(binary.LittleEndian.AppendUint64(nil, uint64(root.BtimeNS)), ca.Cert, []byte(m.ClusterID)))
	return cfs.UUID(sum[:len(id)])
}
