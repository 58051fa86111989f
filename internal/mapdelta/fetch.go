package mapdelta

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Fetch returns the current map, given the newest one that the caller knows. It calls ask to send a
// query to the leader. The result shares unchanged rows with known.
func Fetch(known *cfs.Map, ask func(*wirepb.Query) (*wirepb.Map, error)) (*cfs.Map, error) {
	m, err := fetch(known, ask)
	if m == nil && err == nil {
		m, err = fetch(&cfs.Map{}, ask)
	}
	return m, err
}

// fetch is Fetch, but returns nil if the leader means another map by the version of base.
func fetch(base *cfs.Map, ask func(*wirepb.Query) (*wirepb.Map, error)) (*cfs.Map, error) {
	pb, err := ask(&wirepb.Query{Kind: uint32(cfs.QueryMap), KnownMapVersion: base.Version, SparseMap: true})
	if err != nil {
		return nil, err
	}
	if pb == nil {
		return nil, cfs.Errorf("fetch cluster map", cfs.BadRequest, "the response has no map")
	}
	m, err := decode(pb, base)
	if err != nil || pb.BaseVersion == 0 {
		return m, err
	}
	if m.Settings.Recoveries != base.Settings.Recoveries || m.Identity != base.Identity ||
		pb.Sparse != nil && pb.Sparse.Checksum != checksum(m) {
		return nil, nil
	}
	return m, nil
}

func decode(pb *wirepb.Map, base *cfs.Map) (*cfs.Map, error) {
	m, err := wire.MapFromPB(pb)
	if err != nil || pb.GetBaseVersion() == 0 {
		return m, err
	}
	if pb.BaseVersion != base.Version {
		return nil, cfs.Errorf("decode map", cfs.BadRequest,
			"the changes apply to version %d, but the known map has version %d", pb.BaseVersion, base.Version)
	}
	m.Groups = groupSchema.patch(base.Groups, m.Groups, pb.DroppedGroups)
	if s := pb.Sparse; s != nil { // A leader of release 0.3.0 sends these lists whole.
		m.Nodes = nodeSchema.patch(base.Nodes, m.Nodes, s.DroppedNodes)
		m.Devices = deviceSchema.patch(base.Devices, m.Devices, s.DroppedDevices)
		m.Jobs = jobSchema.patch(base.Jobs, m.Jobs, s.DroppedJobs)
		if s.SameRevoked {
			m.Revoked = base.Revoked
		}
	}
	return m, nil
}

// checksum covers the parts of a map by which a server decides what to keep: the identity of each
// device, and the devices of each group. It is part of the wire protocol.
func checksum(m *cfs.Map) uint32 {
	const chunkBytes = 2 << 10
	var sum uint32
	b, le := make([]byte, 0, 2*chunkBytes), binary.LittleEndian
	for i := range m.Devices {
		if b = append(le.AppendUint32(b, uint32(m.Devices[i].ID)), m.Devices[i].UUID[:]...); len(b) > chunkBytes {
			sum, b = crc32.Update(sum, crc32.IEEETable, b), b[:0]
		}
	}
	for i := range m.Groups {
		g := &m.Groups[i]
		b = le.AppendUint32(le.AppendUint32(b, uint32(g.ID)), uint32(g.Epoch))
		for j := range g.Slots {
			b = le.AppendUint32(b, uint32(g.Slots[j].Device))
		}
		if len(b) > chunkBytes {
			sum, b = crc32.Update(sum, crc32.IEEETable, b), b[:0]
		}
	}
	return crc32.Update(sum, crc32.IEEETable, b)
}
