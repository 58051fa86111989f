package auth

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/masterkey"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// keyUsage sums up the groups of each key. Key 0 comes first, and the current key last.
func keyUsage(r fsm.Reader) ([]*wirepb.DataKey, error) {
	m, err := fsm.ReadMap(r)
	if err != nil {
		return nil, err
	}
	keys, err := fsm.DataKeys(r)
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
	var list []*wirepb.DataKey
	for _, k := range slices.Insert(keys, 0, cfs.DataKey{}) {
		sum := &wirepb.DataKey{Id: uint32(k.ID), CreatedNs: k.CreatedNS, MasterKey: masterkey.WrappedBy(k.Secret).Bytes()}
		for _, g := range m.Groups {
			if g.Key != k.ID {
				continue
			}
			u := usage[g.ID]
			bytes := u.RawBytes / uint64(g.Geometry.Total()) * uint64(g.Geometry.K)
			sum.Writable = sum.Writable || g.Writable
			sum.Stripes += u.Stripes
			sum.RawBytes += u.RawBytes
			sum.Bytes += bytes
			if n := parked[g.ID]; n > 0 {
				sum.BackupStripes += n
				sum.BackupBytes += uint64(float64(bytes) * (float64(n) / float64(max(u.Stripes, n))))
			}
		}
		list = append(list, sum)
	}
	return list, nil
}
