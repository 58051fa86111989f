package repl

import "github.com/claudefs/claudefs/cfs"

// MaxPieces bounds the pieces of one stripe.
const MaxPieces = 256

// Origin is the stripe to which bytes were first written. Within a pairing it identifies them at
// both sites, however often they are cloned, replicated or restriped.
type Origin struct {
	Site   uint8
	Stripe cfs.StripeRef
}

// Piece says that Len bytes at Off are a copy of those at OriginOff of an origin.
type Piece struct {
	Off, Len  uint32
	Origin    Origin
	OriginOff uint32
}

// End returns the offset after the piece.
func (p *Piece) End() uint32 { return p.Off + p.Len }

// Provenance lists the copied parts of a stripe, by offset. The stripe is the origin of the rest.
type Provenance struct {
	Stripe cfs.StripeRef
	Pieces []Piece
}

// Code implements Message.
func (x *Provenance) Code(c *Codec) {
	CodeStripe(&x.Stripe, c)
	List(c, &x.Pieces, func(p *Piece, c *Codec) {
		Uint(c, &p.Off)
		Uint(c, &p.Len)
		Uint(c, &p.Origin.Site)
		CodeStripe(&p.Origin.Stripe, c)
		Uint(c, &p.OriginOff)
	})
	c.bad = c.bad || !x.valid()
}

func (x *Provenance) valid() bool {
	end, limit := uint32(0), cfs.Geo4p2.MaxData()
	for _, p := range x.Pieces {
		if p.Off < end || p.Len == 0 || p.Len > limit || max(p.Off, p.OriginOff) > limit-p.Len || p.Origin.Site > 1 {
			return false
		}
		end = p.End()
	}
	return len(x.Pieces) <= MaxPieces
}

// CodeStripe codes a reference to a stripe.
func CodeStripe(ref *cfs.StripeRef, c *Codec) {
	Uint(c, &ref.PG)
	Uint(c, &ref.Stripe.Session)
	Uint(c, &ref.Stripe.Counter)
}

// Trace returns the origins of n bytes at an offset of the stripe, which is stored at a site. The
// pieces have no gaps, and their offsets count from off.
func (x Provenance) Trace(site uint8, off, n uint32) (out []Piece) {
	at, end := off, off+n
	add := func(until uint32, from Piece) {
		if until = min(until, end); at < until {
			out = append(out, Piece{at - off, until - at, from.Origin, from.OriginOff + at - from.Off})
			at = until
		}
	}
	own := Piece{Origin: Origin{site, x.Stripe}}
	for _, p := range x.Pieces {
		add(p.Off, own)
		add(p.End(), p)
	}
	add(end, own)
	return out
}

// AppendPiece appends p, or extends the last piece if p continues it.
func AppendPiece(all []Piece, p Piece) []Piece {
	if n := len(all) - 1; n >= 0 && all[n].End() == p.Off && all[n].Origin == p.Origin && all[n].OriginOff+all[n].Len == p.OriginOff {
		all[n].Len += p.Len
		return all
	}
	return append(all, p)
}
