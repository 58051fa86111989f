package mapdelta

import (
	"bytes"
	"errors"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxVersions bounds the versions that can be the base of a delta.
	maxVersions = 4096
	// maxDeltas bounds the cached deltas. Most peers have one of a few versions.
	maxDeltas = 32
)

// ErrStale means that the map to encode is not the newest that the Encoder has observed.
var ErrStale = errors.New("a newer cluster map exists")

// Encoder encodes successive versions of one cluster's map. The zero value is ready, and is safe
// for concurrent use. The caller must not modify a map that it has passed in.
type Encoder struct {
	mu sync.Mutex
	history
}

type history struct {
	// versions can be the base of a delta, in ascending order. Any other one may differ in a row
	// that has changed back since.
	versions []uint64
	newest   uint64
	checksum uint32 // of the newest map

	nodes   table[cfs.Node]
	devices table[cfs.Device]
	jobs    table[cfs.Job]
	groups  table[cfs.PG]

	revoked        []string
	revokedVersion uint64 // in which revoked last changed

	deltas map[uint64]*delta // by base version; filled on demand
}

// delta is the difference between an older version and the newest. Responses share it.
type delta struct {
	rows   []byte // the changed groups, nodes, devices and jobs
	groups []byte // the first part of rows

	droppedGroups, droppedNodes, droppedDevices, droppedJobs []uint32
}

// Reset forgets all maps. The next one may have any version.
func (e *Encoder) Reset() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.history = history{}
}

// Observe records a map, unless it is no newer than the last one.
func (e *Encoder) Observe(m *cfs.Map) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.Version <= e.newest {
		return
	}
	if !shared(e.devices.rows, m.Devices) || !shared(e.groups.rows, m.Groups) {
		e.checksum = checksum(m)
	}
	oldest := max(e.nodes.update(nodeSchema, m.Nodes, m.Version), e.devices.update(deviceSchema, m.Devices, m.Version),
		e.jobs.update(jobSchema, m.Jobs, m.Version), e.groups.update(groupSchema, m.Groups, m.Version))
	first, _ := slices.BinarySearch(e.versions, oldest)
	e.versions = append(e.versions[max(first, len(e.versions)+1-maxVersions):], m.Version)
	if !slices.Equal(e.revoked, m.Revoked) {
		e.revoked, e.revokedVersion = m.Revoked, m.Version
	}
	e.newest, e.deltas = m.Version, nil
}

// Encode returns the response to a query for m, whose version must have been observed. Rows are in
// the message's unknown fields, so it is only good for sending. Fields that change without a new
// version, such as a device's usage, are those of m only if the query is not sparse.
func (e *Encoder) Encode(m *cfs.Map, q *wirepb.Query) (*wirepb.Map, error) {
	head := *m
	if head.Groups = nil; q.SparseMap {
		head.Nodes, head.Devices, head.Jobs, head.Revoked = nil, nil, nil, nil
	}
	out := wire.MapToPB(&head)
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.Version != e.newest {
		return nil, ErrStale
	}
	if _, ok := slices.BinarySearch(e.versions, q.KnownMapVersion); ok {
		out.BaseVersion = q.KnownMapVersion
	}
	d, err := e.deltaLocked(out.BaseVersion)
	if err != nil {
		return nil, err
	}
	out.DroppedGroups = d.droppedGroups
	if !q.SparseMap {
		out.ProtoReflect().SetUnknown(d.groups)
		return out, nil
	}
	out.ProtoReflect().SetUnknown(d.rows)
	sameRevoked := out.BaseVersion != 0 && e.revokedVersion <= out.BaseVersion
	if !sameRevoked {
		out.Revoked = wire.MapToPB(&cfs.Map{Revoked: e.revoked}).Revoked
	}
	if out.BaseVersion != 0 {
		out.Sparse = &wirepb.SparseMap{
			Checksum: e.checksum, SameRevoked: sameRevoked,
			DroppedNodes: d.droppedNodes, DroppedDevices: d.droppedDevices, DroppedJobs: d.droppedJobs,
		}
	}
	return out, nil
}

// deltaLocked returns the changes after a version, or all rows if that is 0.
func (e *Encoder) deltaLocked(base uint64) (*delta, error) {
	if d := e.deltas[base]; d != nil {
		return d, nil
	}
	var (
		d    delta
		rows [][]byte
		errs [4]error
	)
	rows, d.droppedGroups, errs[0] = e.groups.appendSince(groupSchema, rows, base)
	groupBytes := 0
	for _, row := range rows {
		groupBytes += len(row)
	}
	rows, d.droppedNodes, errs[1] = e.nodes.appendSince(nodeSchema, rows, base)
	rows, d.droppedDevices, errs[2] = e.devices.appendSince(deviceSchema, rows, base)
	rows, d.droppedJobs, errs[3] = e.jobs.appendSince(jobSchema, rows, base)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	d.rows = slices.Clip(bytes.Join(rows, nil))
	d.groups = slices.Clip(d.rows[:groupBytes])
	if e.deltas == nil || len(e.deltas) == maxDeltas {
		e.deltas = map[uint64]*delta{}
	}
	e.deltas[base] = &d
	return &d, nil
}
