package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// A paired site records the repl.Origin of the bytes that it copies, from the peer or by
// restriping, and indexes the copies by origin. The applier can then share any bytes that the site
// already has. The rows keep no stripe alive, and are deleted with theirs.

const (
	// leastInherited is the size below which restriped bytes become their own origin. Otherwise the
	// rows would outnumber the extents that restriping has merged.
	leastInherited = cfs.MaxInline
	// maxCopies bounds the indexed stripes that hold parts of one origin. The oldest go first.
	maxCopies = 2 * repl.MaxPieces
)

// provenanceRow is valid only within its pairing, because a rebuilt peer reuses stripe IDs.
type provenanceRow struct {
	pairing uint64
	repl.Provenance
}

// Code implements repl.Message.
func (r *provenanceRow) Code(c *repl.Codec) {
	repl.Uint(c, &r.pairing)
	r.Provenance.Code(c)
}

// copiesRow lists the stripes that hold parts of an origin, oldest first.
type copiesRow struct{ stripes []cfs.StripeRef }

// Code implements repl.Message.
func (r *copiesRow) Code(c *repl.Codec) { repl.List(c, &r.stripes, repl.CodeStripe) }

func provenanceKey(ref cfs.StripeRef) []byte {
	return append(pairingKey(pairingProvenance), stripeKey(ref.PG, ref.Stripe)...)
}

func copiesKey(o repl.Origin) []byte {
	return append([]byte{prefixPairing, pairingCopies, o.Site}, stripeKey(o.Stripe.PG, o.Stripe.Stripe)...)
}

func (t *tx) provenance(ref cfs.StripeRef) repl.Provenance {
	var row provenanceRow
	if t.message(provenanceKey(ref), &row) && row.pairing == t.mark(markPairing) {
		return row.Provenance
	}
	return repl.Provenance{Stripe: ref}
}

// addProvenance records those pieces of a stripe that lie after the recorded ones.
func (t *tx) addProvenance(p repl.Provenance) {
	s, ok := t.stripe(p.Stripe)
	row := provenanceRow{t.mark(markPairing), repl.Provenance{Stripe: p.Stripe}}
	if ok && s.copied {
		row.Provenance = t.provenance(p.Stripe)
	}
	if !ok || s.copied && len(row.Pieces) == 0 {
		return
	}
	for _, piece := range p.Pieces {
		if n := len(row.Pieces); n < repl.MaxPieces && piece.End() <= s.len && (n == 0 || row.Pieces[n-1].End() <= piece.Off) {
			row.Pieces = repl.AppendPiece(row.Pieces, piece)
			t.indexCopy(piece.Origin, p.Stripe, true)
		}
	}
	if s.copied = len(row.Pieces) > 0; s.copied {
		t.setMessage(provenanceKey(p.Stripe), &row)
		t.putStripe(p.Stripe, s)
	}
}

func (t *tx) dropProvenance(ref cfs.StripeRef) {
	var row provenanceRow
	t.message(provenanceKey(ref), &row)
	for _, p := range row.Pieces {
		t.indexCopy(p.Origin, ref, false)
	}
	t.del(provenanceKey(ref))
}

// indexCopy adds a stripe to the copies of an origin, or removes it.
func (t *tx) indexCopy(o repl.Origin, ref cfs.StripeRef, present bool) {
	var row copiesRow
	t.message(copiesKey(o), &row)
	if row.stripes = slices.DeleteFunc(row.stripes, func(other cfs.StripeRef) bool { return other == ref }); present {
		row.stripes = append(row.stripes[max(0, len(row.stripes)+1-maxCopies):], ref)
	}
	if len(row.stripes) == 0 {
		t.del(copiesKey(o))
	} else {
		t.setMessage(copiesKey(o), &row)
	}
}

// inheritOrigins gives restriped extents the origins of the old ones in the same ranges. The caller
// must not have released the old ones yet.
func (t *tx) inheritOrigins(fresh, old []cfs.Extent) {
	f := t.features()
	if !f.sharing || !f.paired {
		return
	}
	for _, to := range fresh {
		p := repl.Provenance{Stripe: refOf(&to)}
		for _, from := range old {
			off, end := max(to.Off, from.Off), min(to.End(), from.End())
			if to.Kind != cfs.ExtentStripe || from.Kind != cfs.ExtentStripe || off >= end || refOf(&from) == p.Stripe ||
				end-off < min(leastInherited, uint64(to.StripeLen)) {
				continue
			}
			for _, piece := range t.provenance(refOf(&from)).Trace(f.site, from.Slice(off, end).StripeOff, uint32(end-off)) {
				piece.Off += to.Slice(off, end).StripeOff
				p.Pieces = append(p.Pieces, piece)
			}
		}
		if len(p.Pieces) > 0 {
			t.addProvenance(p)
		}
	}
}

// Provenance returns the origins of a stripe's bytes.
func (r Replica) Provenance(ref cfs.StripeRef) repl.Provenance { return r.t.provenance(ref) }

// Copies returns the parts of an origin that this site stores, newest first. Off is the offset in
// the origin.
func (r Replica) Copies(o repl.Origin) (xs []cfs.Extent) {
	var row copiesRow
	r.t.message(copiesKey(o), &row)
	for _, ref := range slices.Backward(row.stripes) {
		whole, ok := r.t.wholeStripe(ref)
		for _, p := range r.t.provenance(ref).Pieces {
			if ok && p.Origin == o {
				x := whole.Slice(uint64(p.Off), uint64(p.End()))
				x.Off = uint64(p.OriginOff)
				xs = append(xs, x)
			}
		}
	}
	if o.Site == r.t.features().site {
		if whole, ok := r.t.wholeStripe(o.Stripe); ok {
			xs = append(xs, whole)
		}
	}
	return xs
}
