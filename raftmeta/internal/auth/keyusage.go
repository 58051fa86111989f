package auth

import (
	"bytes"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// listKeys returns the keys without their usage, and the map. Key 0 comes first, and the current
// key last.
func listKeys(r fsm.Reader) (list []*wirepb.DataKey, m *cfs.Map, err error) {
	if m, err = fsm.ReadMap(r); err != nil {
		return nil, nil, err
	}
	keys, err := fsm.DataKeys(r)
	if err != nil {
		return nil, nil, err
	}
	for _, k := range slices.Insert(keys, 0, cfs.DataKey{}) {
		list = append(list, &wirepb.DataKey{
			Id: uint32(k.ID), CreatedNs: k.CreatedNS, MasterKey: masterkey.WrappedBy(k.Secret).Bytes(),
			Writable: slices.ContainsFunc(m.Groups, func(g cfs.PG) bool { return g.Key == k.ID && g.Writable }),
		})
	}
	return list, m, nil
}

// sameKeys reports whether an earlier result of keyUsage differs from the current one only in its
// figures. Those must all come from one state: a current count of stripes with a stale count of
// parked ones could report an unfinished rotation as finished.
func sameKeys(r fsm.Reader, earlier []*wirepb.DataKey) (bool, error) {
	current, _, err := listKeys(r)
	return slices.EqualFunc(current, earlier, func(a, b *wirepb.DataKey) bool {
		return a.Id == b.Id && a.Writable == b.Writable && bytes.Equal(a.MasterKey, b.MasterKey)
	}), err
}

// keyUsage returns listKeys with the sums of each key's groups. It scans all parked stripes.
func keyUsage(r fsm.Reader) ([]*wirepb.DataKey, error) {
	list, m, err := listKeys(r)
	if err != nil {
		return nil, err
	}
	a, err := fsm.Read(r, &cfs.Query{Kind: cfs.QueryUsage})
	if err != nil {
		return nil, err
	}
	parked, err := fsm.ParkedStripes(r)
	if err != nil {
		return nil, err
	}
	usage := map[cfs.PGID]cfs.GroupUsage{}
	for _, u := range a.Usage {
		usage[u.PG] = u
	}
	for _, sum := range list {
		for _, g := range m.Groups {
			if uint32(g.Key) != sum.Id {
				continue
			}
			u := usage[g.ID]
			size := u.RawBytes / uint64(g.Geometry.Total()) * uint64(g.Geometry.K)
			sum.Stripes += u.Stripes
			sum.RawBytes += u.RawBytes
			sum.Bytes += size
			if n := parked[g.ID]; n > 0 {
				sum.BackupStripes += n
				sum.BackupBytes += uint64(float64(size) * (float64(n) / float64(max(u.Stripes, n))))
			}
		}
	}
	return list, nil
}
