package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// A stripe is shared if snapshots, backups, the outbox or other files keep it after one file has
// let go. Rewriting that file would store its bytes twice, so such a stripe is only relocated.

func (vw *view) stripe(ref cfs.StripeRef) (*schema.Stripe, bool) {
	return txn.Load(&vw.View, schema.StripeKey(ref.PG, ref.Stripe), schema.DecodeStripe)
}

func (st *stripeTable) store(ref cfs.StripeRef, s *schema.Stripe) {
	st.Put(schema.StripeKey(ref.PG, ref.Stripe), schema.EncodeStripe(s))
}

// wholeStripe returns an extent with all bytes of a stripe, if anything refers to it.
func (vw *view) wholeStripe(ref cfs.StripeRef) (cfs.Extent, bool) {
	s, ok := vw.stripe(ref)
	if !ok || s.Refs == 0 {
		return cfs.Extent{}, false
	}
	return cfs.Extent{Len: uint64(s.Len), Kind: cfs.ExtentStripe, PG: ref.PG, Stripe: ref.Stripe, StripeLen: s.Len}, true
}

// markShared marks the stripes of an operation that earlier operations have committed.
func (st *stripeTable) markShared(op *cfs.Op) {
	if op.Kind == cfs.OpSwap || !st.features().sharing {
		return
	}
	for i := range op.Extents {
		if x := &op.Extents[i]; x.Kind == cfs.ExtentStripe {
			if s, ok := st.stripe(schema.RefOf(x)); ok && s.Refs > 0 && !s.Shared {
				s.Shared = true
				st.store(schema.RefOf(x), s)
			}
		}
	}
}

// outlives reports whether a stripe is shared, given an extent of a file that names it, and the
// newest snapshot that covers the file.
func (qr *querier) outlives(s *schema.Stripe, n *schema.Inode, x *cfs.Extent, snapshot uint64) bool {
	return s.HasSeveralUsers() || s.Saved > 0 || s.Moved && qr.relocatedTo(schema.RefOf(x)) != nil || qr.retainer(s, schema.Forever) != nil ||
		snapshot != 0 && !qr.hasImage(schema.ExtentKey(n.Ino, n.Map, x.End()), snapshot, schema.Forever)
}

// A relocated stripe remembers its copy, so that the rows that a later pass or another leader
// relocates get the same one. The row does not keep the copy alive.

// relocatedTo returns the copy of a stripe, or nil unless all of it is still stored.
func (vw *view) relocatedTo(ref cfs.StripeRef) []cfs.Extent {
	var row schema.RelocationRow
	vw.Message(schema.RelocationKey(ref), &row)
	for i := range row.Pieces {
		if _, ok := vw.wholeStripe(schema.RefOf(&row.Pieces[i])); !ok {
			return nil
		}
	}
	return row.Pieces
}

// recordRelocation remembers a new copy of a stripe.
func (st *stripeTable) recordRelocation(r *relocation) {
	whole, ok := st.wholeStripe(r.old)
	if !ok || whole.StripeLen != r.size || !st.features().sharing {
		return
	}
	st.inheritOrigins(r.pieces, []cfs.Extent{whole})
	if s, ok := st.stripe(r.old); ok && s.Refs > 1 {
		s.Moved = true
		st.store(r.old, s)
		st.PutMessage(schema.RelocationKey(r.old), &schema.RelocationRow{Pieces: r.pieces})
	}
}
