package stream

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// maxOriginPieces bounds those of one response. The other stripes count as their own origins.
const maxOriginPieces = 128 << 10

// origins has the provenance of those stripes of the peer that are copies.
type origins map[cfs.StripeRef][]repl.Piece

func originsOf(resp *response) origins {
	o := make(origins, len(resp.origins))
	for _, p := range resp.origins {
		o[p.Stripe] = p.Pieces
	}
	return o
}

// add copies what another set knows about the stripes of extents.
func (o origins) add(from origins, xs []cfs.Extent) {
	for i := range xs {
		if pieces := from[stripeOf(&xs[i])]; pieces != nil {
			o[stripeOf(&xs[i])] = pieces
		}
	}
}

// trace returns the origins of the bytes in an extent of the peer.
func (o origins) trace(peer uint8, x *cfs.Extent) []repl.Piece {
	return repl.Provenance{Stripe: stripeOf(x), Pieces: o[stripeOf(x)]}.Trace(peer, x.StripeOff, uint32(x.Len))
}

func stripeOf(x *cfs.Extent) cfs.StripeRef { return cfs.StripeRef{PG: x.PG, Stripe: x.Stripe} }

func inStripe(x cfs.Extent) bool { return x.Kind == cfs.ExtentStripe }

// addOrigins describes the stripes that a response names.
func (s *Source) addOrigins(resp *response) error {
	var stripes []cfs.StripeRef
	add := func(x *cfs.Extent) { stripes = append(stripes, stripeOf(x)) }
	(&repl.Record{Entries: []repl.Entry{{Inodes: resp.inodes, Retained: resp.extents}}}).Stripes(add)
	for _, b := range resp.records {
		if r := (repl.Record{}); repl.Decode(b, &r) == nil {
			r.Stripes(add)
		}
	}
	if len(stripes) == 0 {
		return nil
	}
	return s.view(func(r fsm.Replica) error {
		pieces := 0
		for _, ref := range distinct(stripes) {
			if p := r.Provenance(ref); len(p.Pieces) > 0 && pieces < maxOriginPieces {
				resp.origins, pieces = append(resp.origins, p), pieces+len(p.Pieces)
			}
		}
		return nil
	})
}
