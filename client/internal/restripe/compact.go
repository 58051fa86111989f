package restripe

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/rowpack"
)

// compact copies rows out of sparse stripes that snapshots or backups keep in place. It fails only
// if the cluster is full.
func (r *Worker) compact(ctx context.Context, rows []cfs.MixedRow) error {
	if len(rows) == 0 {
		return nil
	}
	for pack := range rowpack.Split(rows, uint64(r.mover.Sessions.Maps.Current().StripeBytes())) {
		err := r.copyPack(ctx, pack)
		// One stripe that cannot be read must not keep its neighbors in place.
		if parts := byStripe(pack.Rows); isUnreadable(err) && len(parts) > 1 {
			for _, part := range parts {
				if err := r.compact(ctx, part); err != nil {
					return err
				}
			}
		} else if err := r.counted(ctx, pack.Rows[0].Ino, err); err != nil {
			return err
		}
	}
	return nil
}

func isUnreadable(err error) bool {
	return slices.Contains([]cfs.Kind{cfs.Stale, cfs.IO, cfs.Corrupt}, cfs.KindOf(err))
}

// byStripe groups rows by their stripes.
func byStripe(rows []cfs.MixedRow) (groups [][]cfs.MixedRow) {
	index := map[cfs.StripeID]int{}
	for _, row := range rows {
		i, known := index[row.Extent.Stripe]
		if !known {
			i, groups = len(groups), append(groups, nil)
			index[row.Extent.Stripe] = i
		}
		groups[i] = append(groups[i], row)
	}
	return groups
}

func (r *Worker) copyPack(ctx context.Context, pack rowpack.Pack) error {
	s := r.mover.Sessions.Current()
	to, err := r.copyExtents(ctx, s, pack.Extents(), pack.Bytes)
	defer s.SettleStripes(to.pieces)
	if err != nil {
		return err
	}
	return r.mover.Submit(ctx, s, pack.Ops(to.pieces, to.epochs)...)
}
