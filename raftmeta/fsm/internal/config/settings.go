package config

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// MaxInlineBytes limits the inline data of all files, unless cfs.OpSetInlineLimit allows more.
const MaxInlineBytes = 1 << 30

// InlineLimit returns the limit on the inline data of all files.
func (r Reader) InlineLimit() uint64 { return max(r.Counter(schema.InlineLimit), MaxInlineBytes) }

func (ed Editor) setInlineLimit(op *cfs.Op) cfs.Kind {
	ed.SetCounter(schema.InlineLimit, op.Index)
	return cfs.KindOK
}

func (r Reader) settings() cfs.Settings {
	replicated, site := r.Site()
	return cfs.Settings{
		Replicated:     replicated,
		Site:           site,
		ReadOnly:       r.Counter(schema.ReadOnly) != 0,
		Redundancy:     cfs.Redundancy(r.Counter(schema.Redundancy)),
		AutoRedundancy: r.Counter(schema.AutoRedundancy) != 0,
		ReclaimHeld:    r.Counter(schema.ReclaimHeld) != 0,
		Recoveries:     uint32(r.Counter(schema.Recoveries)),

		BufferSharedWrites: r.Counter(schema.BufferShared) != 0,
	}
}

// setSettings stores the settings. It also stores the identity in op.Value, if the cluster has not
// formed yet: after that, devices may be bound to the existing one.
func (ed Editor) setSettings(op *cfs.Op) cfs.Kind {
	s := op.Settings
	if s.Redundancy > cfs.RedundancyNone || len(op.Value) != 0 && len(op.Value) != len(cfs.UUID{}) {
		return cfs.Invalid
	}
	if len(op.Value) > 0 {
		var nodes []cfs.Node
		txn.List(ed.View, schema.PrefixNode, schema.DecodeNode, func(n *cfs.Node) { nodes = append(nodes, *n) })
		if _, ok := ed.Get(schema.CounterKey(schema.Identity)); ok || Formed(nodes) {
			return cfs.Conflict
		}
		ed.Put(schema.CounterKey(schema.Identity), op.Value)
	}
	if k := ed.setSite(s); k != cfs.KindOK {
		return k
	}
	ed.SetCounter(schema.Redundancy, uint64(s.Redundancy))
	ed.SetFlag(schema.AutoRedundancy, s.AutoRedundancy)
	ed.SetFlag(schema.ReclaimHeld, s.ReclaimHeld)
	if ed.Level() >= cfs.LevelRanges {
		ed.SetFlag(schema.BufferShared, s.BufferSharedWrites)
	}
	ed.ChangeMap()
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
func (r Reader) clusterIdentity(m *cfs.Map) (id cfs.UUID) {
	if v, ok := r.Get(schema.CounterKey(schema.Identity)); ok {
		copy(id[:], v)
		return id
	}
	ca, hasCA := txn.Load(r.View, schema.CAKey(), schema.DecodeCA)
	root, hasRoot := txn.Load(r.View, schema.InodeKey(cfs.RootIno), schema.DecodeInode)
	if !hasCA || !hasRoot || !Formed(m.Nodes) {
		return id
	}
	sum := sha256.Sum256(slices.Concat(binary.LittleEndian.AppendUint64(nil, uint64(root.BtimeNS)), ca.Cert, []byte(m.ClusterID)))
	return cfs.UUID(sum[:len(id)])
}

// Site returns the number of this site, if the cluster is replicated.
func (r Reader) Site() (replicated bool, site uint8) {
	v := r.Counter(schema.Site)
	return v != 0, uint8(max(v, 1) - 1)
}

// setSite applies the replication settings.
func (ed Editor) setSite(s cfs.Settings) cfs.Kind {
	replicated, site := ed.Site()
	switch {
	case s.Replicated == replicated && s.Site == site:
		return cfs.KindOK
	case replicated:
		return cfs.Conflict
	case !s.Replicated || s.Site > 1:
		return cfs.Invalid
	}
	if k := ed.Upgraded(); k != cfs.KindOK {
		return k
	}
	ed.SetCounter(schema.Site, uint64(s.Site)+1)
	return cfs.KindOK
}

// Upgraded returns Unsupported below cfs.LevelVolumes, and Busy until OpReap has brought all older
// rows to that level.
func (r Reader) Upgraded() cfs.Kind {
	switch {
	case r.Level() < cfs.LevelVolumes:
		return cfs.Unsupported
	case r.Upgrading():
		return cfs.Busy
	}
	return cfs.KindOK
}

// Upgrading reports whether OpReap still has rows of a lower level to convert.
func (r Reader) Upgrading() bool {
	_, indexing := r.Get(schema.CounterKey(schema.Unindexed))
	_, linking := r.Get(schema.CounterKey(schema.Unlinked))
	return indexing || linking
}
