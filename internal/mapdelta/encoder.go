package mapdelta

import (
	"errors"
	"slices"
	"sync"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxVersions bounds the versions that can be the base of a delta.
const maxVersions = 4096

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
	oldest := max(e.nodes.update(nodeSchema, m.Nodes, m.Version), e.devices.update(deviceSchema, m.Devices, m.Version),
		e.jobs.update(jobSchema, m.Jobs, m.Version), e.groups.update(groupSchema, m.Groups, m.Version))
	first, _ := slices.BinarySearch(e.versions, oldest)
	e.versions = append(e.versions[max(first, len(e.versions)+1-maxVersions):], m.Version)
	if !slices.Equal(e.revoked, m.Revoked) {
		e.revoked, e.revokedVersion = m.Revoked, m.Version
	}
	e.newest, e.checksum = m.Version, checksum(m)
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
	rows, dropped, err := e.groups.appendSince(groupSchema, nil, out.BaseVersion)
	if out.DroppedGroups = dropped; err == nil && q.SparseMap {
		rows, err = e.appendSparse(out, rows)
	}
	out.ProtoReflect().SetUnknown(rows)
	return out, err
}

// appendSparse appends the changed nodes, devices and jobs to rows, and describes them in out.
func (e *Encoder) appendSparse(out *wirepb.Map, rows []byte) ([]byte, error) {
	s, base := &wirepb.SparseMap{Checksum: e.checksum}, out.BaseVersion
	var errs [3]error
	rows, s.DroppedNodes, errs[0] = e.nodes.appendSince(nodeSchema, rows, base)
	rows, s.DroppedDevices, errs[1] = e.devices.appendSince(deviceSchema, rows, base)
	rows, s.DroppedJobs, errs[2] = e.jobs.appendSince(jobSchema, rows, base)
	if s.SameRevoked = base != 0 && e.revokedVersion <= base; !s.SameRevoked {
		out.Revoked = wire.MapToPB(&cfs.Map{Revoked: e.revoked}).Revoked
	}
	if base != 0 {
		out.Sparse = s
	}
	return rows, errors.Join(errs[:]...)
}
