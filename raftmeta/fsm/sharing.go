package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// A stripe is shared if snapshots, backups, the outbox or other files keep it after one file has
// let go. Rewriting that file would store its bytes twice, so such a stripe is only relocated.

func (t *tx) stripe(ref cfs.StripeRef) (*stripe, bool) {
	return load(t, stripeKey(ref.PG, ref.Stripe), decodeStripe)
}

func (t *tx) putStripe(ref cfs.StripeRef, s *stripe) {
	t.set(stripeKey(ref.PG, ref.Stripe), encodeStripe(s))
}

// wholeStripe returns an extent with all bytes of a stripe, if anything refers to it.
func (t *tx) wholeStripe(ref cfs.StripeRef) (cfs.Extent, bool) {
	s, ok := t.stripe(ref)
	if !ok || s.refs == 0 {
		return cfs.Extent{}, false
	}
	return cfs.Extent{Len: uint64(s.len), Kind: cfs.ExtentStripe, PG: ref.PG, Stripe: ref.Stripe, StripeLen: s.len}, true
}

// markShared marks the stripes of an operation that earlier operations have committed.
func (t *tx) markShared(op *cfs.Op) {
	if op.Kind == cfs.OpSwap || !t.features().sharing {
		return
	}
	for i := range op.Extents {
		if x := &op.Extents[i]; x.Kind == cfs.ExtentStripe {
			if s, ok := t.stripe(refOf(x)); ok && s.refs > 0 && !s.shared {
				s.shared = true
				t.putStripe(refOf(x), s)
			}
		}
	}
}

// hasSeveralUsers reports whether the stripe is worth keeping in one piece for those that refer to
// it. If all references add up to less than half of it, separate copies take less space.
func (s *stripe) hasSeveralUsers() bool {
	return s.live > uint64(s.len) || s.shared && 2*s.live >= uint64(s.len)
}

// outlives reports whether a stripe is shared, given an extent of a file that names it, and the
// newest snapshot that covers the file.
func (t *tx) outlives(s *stripe, n *inode, x *cfs.Extent, snapshot uint64) bool {
	return s.hasSeveralUsers() || s.saved > 0 || s.moved && t.relocatedTo(refOf(x)) != nil || t.retainer(s, forever) != nil ||
		snapshot != 0 && !t.hasImage(extentKey(n.Ino, n.Map, x.End()), snapshot, forever)
}

// A relocated stripe remembers its copy, so that the rows that a later pass or another leader
// relocates get the same one. The row does not keep the copy alive.

func relocationKey(ref cfs.StripeRef) []byte {
	return append([]byte{prefixRelocation}, stripeKey(ref.PG, ref.Stripe)...)
}

// relocationRow has the pieces of the copy. Off is the offset in the old stripe.
type relocationRow struct{ pieces []cfs.Extent }

// Code implements repl.Message.
func (r *relocationRow) Code(c *repl.Codec) { c.Extents(&r.pieces) }

// relocatedTo returns the copy of a stripe, or nil unless all of it is still stored.
func (t *tx) relocatedTo(ref cfs.StripeRef) []cfs.Extent {
	var row relocationRow
	t.message(relocationKey(ref), &row)
	for i := range row.pieces {
		if _, ok := t.wholeStripe(refOf(&row.pieces[i])); !ok {
			return nil
		}
	}
	return row.pieces
}

// recordRelocation remembers a new copy of a stripe.
func (t *tx) recordRelocation(r *relocation) {
	whole, ok := t.wholeStripe(r.old)
	if !ok || whole.StripeLen != r.size || !t.features().sharing {
		return
	}
	t.inheritOrigins(r.pieces, []cfs.Extent{whole})
	if s, ok := t.stripe(r.old); ok && s.refs > 1 {
		s.moved = true
		t.putStripe(r.old, s)
		t.setMessage(relocationKey(r.old), &relocationRow{r.pieces})
	}
}
