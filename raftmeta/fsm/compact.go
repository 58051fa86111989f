package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Rewriting a window frees no stripe that a snapshot or a backup keeps. If such a stripe has many
// dead bytes, compaction instead relocates each of its rows alone, so that the files and the
// snapshots go on sharing the copy.

// retainedRatio replaces sparseRatio for a stripe that a backup retains. Both the stripe and its
// copy take space until the backup is dropped, so the gain must exceed the size of the copy.
const retainedRatio = 100

// mayCompact reports whether a stripe may need compaction, and whether a copy would be as safe.
func (qr *querier) mayCompact(p *RestripePolicy) bool {
	f := qr.features()
	return f.tenants && (f.snapshot != 0 || f.backups) && p.size > 0 && !p.degraded && !p.reclaimHeld
}

// mayBeSparse reports whether an extent leaves room for enough dead bytes in its stripe.
func mayBeSparse(x *cfs.Extent) bool {
	return x.Kind == cfs.ExtentStripe && x.Len+windowExcess < uint64(x.StripeLen)
}

// isWorthCompacting reports whether copies of all rows of a stripe take much less space than the
// stripe. x is one of those rows.
func (qr *querier) isWorthCompacting(s *schema.Stripe, x *cfs.Extent, p *RestripePolicy) bool {
	if p.leavesToRebuild(x.PG, s) {
		return false
	}
	ratio := min(sparseRatio, p.tolerated)
	if qr.retainer(s, schema.Forever) != nil {
		ratio = retainedRatio
	}
	return hasDeadBytes(s, ratio) && !(s.Moved && qr.relocatedTo(schema.RefOf(x)) != nil)
}

// sparseRows returns those of the rows that should be copied alone now, by volume. taken is the
// space that other copies need.
func (qr *querier) sparseRows(rows []cfs.ExtentRow, p *RestripePolicy, taken uint64) (out []cfs.MixedRow) {
	volumes := map[cfs.StripeRef]cfs.VolumeID{}
	rows = slices.DeleteFunc(rows, func(r cfs.ExtentRow) bool {
		s, ok := qr.stripe(schema.RefOf(&r.Extent))
		if ok = ok && qr.isWorthCompacting(s, &r.Extent, p); ok {
			volumes[schema.RefOf(&r.Extent)] = volumeOf(s)
		}
		return !ok
	})
	rows = qr.affordable(rows, p, &taken, func(cfs.PGID) bool { return true })
	// A copy of one version of a row also serves the versions that have a part of its bytes.
	slices.SortFunc(rows, func(a, b cfs.ExtentRow) int {
		return cmp.Or(compareRows(a, b), cmp.Compare(a.Extent.StripeOff, b.Extent.StripeOff), cmp.Compare(b.Extent.Len, a.Extent.Len))
	})
	end := func(x *cfs.Extent) uint64 { return uint64(x.StripeOff) + x.Len }
	for _, r := range rows {
		if n := len(out) - 1; n < 0 || compareRows(out[n].ExtentRow, r) != 0 || end(&out[n].Extent) < end(&r.Extent) {
			out = append(out, cfs.MixedRow{ExtentRow: r, Volume: volumes[schema.RefOf(&r.Extent)]})
		}
	}
	slices.SortStableFunc(out, func(a, b cfs.MixedRow) int { return cmp.Compare(a.Volume, b.Volume) })
	return out
}
