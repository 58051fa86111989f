// Package revocation reads a cluster's revoked keys, of which the cluster map has only some.
package revocation

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// All returns the sorted IDs of the keys that are revoked as of m, or later. It queries the leader
// only if m lacks some.
func All(ctx context.Context, m *cfs.Map, query func(context.Context, *cfs.Query) (*cfs.Answer, error)) ([]string, error) {
	keys, q := slices.Clone(m.Revoked), cfs.Query{Kind: cfs.QueryRevoked}
	for more := m.Access.Revoked > 0; more; {
		a, err := query(ctx, &q)
		if err != nil {
			return nil, err
		}
		if keys, more = append(keys, a.Names...), a.More && len(a.Names) > 0; more {
			q.Name = keys[len(keys)-1]
		}
	}
	slices.Sort(keys)
	return keys, nil
}
