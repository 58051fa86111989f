package config

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Map returns the cluster map.
func (r Reader) Map() *cfs.Map {
	m := r.head()
	txn.List(r.View, schema.PrefixDevice, schema.DecodeDevice, func(d *cfs.Device) { m.Devices = append(m.Devices, *d) })
	txn.List(r.View, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) { m.Groups = append(m.Groups, *g) })
	txn.List(r.View, schema.PrefixJob, schema.DecodeJob, func(j *cfs.Job) { m.Jobs = append(m.Jobs, *j) })
	return m
}

// IsMapRow reports whether a key is that of a device, a group or a job.
func IsMapRow(key []byte) bool {
	return key[0] == schema.PrefixDevice || key[0] == schema.PrefixGroup || key[0] == schema.PrefixJob
}

// UpdateMap is like Map, but takes devices, groups and jobs from old unless their keys are among
// the written ones, which must be sorted.
func (r Reader) UpdateMap(old *cfs.Map, written []string) *cfs.Map {
	m := r.head()
	m.Devices = reread(r, old.Devices, written, schema.PrefixDevice, schema.DecodeDevice, func(d cfs.Device) uint32 { return uint32(d.ID) })
	m.Groups = reread(r, old.Groups, written, schema.PrefixGroup, schema.DecodePG, func(g cfs.PG) uint32 { return uint32(g.ID) })
	m.Jobs = reread(r, old.Jobs, written, schema.PrefixJob, schema.DecodeJob, func(j cfs.Job) uint32 { return uint32(j.Device) })
	return m
}

// reread returns the rows of a table, given its old rows and the sorted keys that were written.
func reread[V any](r Reader, old []V, written []string, table byte, decode func([]byte) (*V, bool), id func(V) uint32) []V {
	from, _ := slices.BinarySearch(written, string([]byte{table}))
	to, _ := slices.BinarySearch(written, string([]byte{table + 1}))
	if from == to {
		return old
	}
	rows := make([]V, 0, len(old)+to-from)
	for _, key := range written[from:to] {
		at, found := slices.BinarySearchFunc(old, schema.Uint32([]byte(key[1:])), func(row V, n uint32) int { return cmp.Compare(id(row), n) })
		if rows, old = append(rows, old[:at]...), old[at:]; found {
			old = old[1:]
		}
		if row, ok := txn.Load(r.View, []byte(key), decode); ok {
			rows = append(rows, *row)
		}
	}
	if rows = append(rows, old...); len(rows) == 0 {
		return nil
	}
	return slices.Clip(rows)
}

// head returns the map without its devices, groups and jobs.
func (r Reader) head() *cfs.Map {
	m := &cfs.Map{Version: r.Counter(schema.MapVersion), Level: r.Level()}
	if v, ok := r.Get(schema.CounterKey(schema.ClusterID)); ok {
		m.ClusterID = string(v)
	}
	members := r.Members()
	txn.List(r.View, schema.PrefixNode, schema.DecodeNode, func(n *cfs.Node) {
		if len(members) > 0 { // the node's own flag predates the member table
			n.Voter = false
		}
		for i := range members {
			if members[i].ID == n.ID {
				n.Voter, n.Learner = !members[i].Learner, members[i].Learner
			}
		}
		m.Nodes = append(m.Nodes, *n)
	})
	r.addIdentity(m)
	m.Identity, m.Settings = r.clusterIdentity(m), r.settings()
	m.Encryption = r.encryption()
	owners := r.Counter(schema.OwnerVolumes) != 0
	m.Volumes = cfs.VolumeSummary{Version: r.Counter(schema.VolumesVersion), Quotas: owners || r.Counter(schema.Quotas) != 0, OwnerQuotas: owners}
	return m
}
