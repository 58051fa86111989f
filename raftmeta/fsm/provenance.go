package fsm

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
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

func (vw *view) provenance(ref cfs.StripeRef) repl.Provenance {
	var row schema.ProvenanceRow
	if vw.Message(schema.ProvenanceKey(ref), &row) && row.Pairing == vw.Counter(schema.Pairing) {
		return row.Provenance
	}
	return repl.Provenance{Stripe: ref}
}

// addProvenance records those pieces of a stripe that lie after the recorded ones.
func (st *stripeTable) addProvenance(p repl.Provenance) {
	s, ok := st.stripe(p.Stripe)
	row := schema.ProvenanceRow{Pairing: st.Counter(schema.Pairing), Provenance: repl.Provenance{Stripe: p.Stripe}}
	if ok && s.Copied {
		row.Provenance = st.provenance(p.Stripe)
	}
	if !ok || s.Copied && len(row.Pieces) == 0 {
		return
	}
	for _, piece := range p.Pieces {
		if n := len(row.Pieces); n < repl.MaxPieces && piece.End() <= s.Len && (n == 0 || row.Pieces[n-1].End() <= piece.Off) {
			row.Pieces = repl.AppendPiece(row.Pieces, piece)
			st.indexCopy(piece.Origin, p.Stripe, true)
		}
	}
	if s.Copied = len(row.Pieces) > 0; s.Copied {
		st.PutMessage(schema.ProvenanceKey(p.Stripe), &row)
		st.store(p.Stripe, s)
	}
}

func (st *stripeTable) dropProvenance(ref cfs.StripeRef) {
	var row schema.ProvenanceRow
	st.Message(schema.ProvenanceKey(ref), &row)
	for _, p := range row.Pieces {
		st.indexCopy(p.Origin, ref, false)
	}
	st.Delete(schema.ProvenanceKey(ref))
}

// indexCopy adds a stripe to the copies of an origin, or removes it.
func (st *stripeTable) indexCopy(o repl.Origin, ref cfs.StripeRef, present bool) {
	var row schema.CopiesRow
	st.Message(schema.CopiesKey(o), &row)
	if row.Stripes = slices.DeleteFunc(row.Stripes, func(other cfs.StripeRef) bool { return other == ref }); present {
		row.Stripes = append(row.Stripes[max(0, len(row.Stripes)+1-maxCopies):], ref)
	}
	if len(row.Stripes) == 0 {
		st.Delete(schema.CopiesKey(o))
	} else {
		st.PutMessage(schema.CopiesKey(o), &row)
	}
}

// inheritOrigins gives restriped extents the origins of the old ones in the same ranges. The caller
// must not have released the old ones yet.
func (st *stripeTable) inheritOrigins(fresh, old []cfs.Extent) {
	f := st.features()
	if !f.sharing || !f.paired {
		return
	}
	for _, to := range fresh {
		p := repl.Provenance{Stripe: schema.RefOf(&to)}
		for _, from := range old {
			off, end := max(to.Off, from.Off), min(to.End(), from.End())
			if to.Kind != cfs.ExtentStripe || from.Kind != cfs.ExtentStripe || off >= end || schema.RefOf(&from) == p.Stripe ||
				end-off < min(leastInherited, uint64(to.StripeLen)) {
				continue
			}
			for _, piece := range st.provenance(schema.RefOf(&from)).Trace(f.site, from.Slice(off, end).StripeOff, uint32(end-off)) {
				piece.Off += to.Slice(off, end).StripeOff
				p.Pieces = append(p.Pieces, piece)
			}
		}
		if len(p.Pieces) > 0 {
			st.addProvenance(p)
		}
	}
}

// Provenance returns the origins of a stripe's bytes.
func (r Replica) Provenance(ref cfs.StripeRef) repl.Provenance { return r.t.provenance(ref) }

// Copies returns the parts of an origin that this site stores, newest first. Off is the offset in
// the origin.
func (r Replica) Copies(o repl.Origin) (xs []cfs.Extent) {
	var row schema.CopiesRow
	r.t.Message(schema.CopiesKey(o), &row)
	for _, ref := range slices.Backward(row.Stripes) {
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
