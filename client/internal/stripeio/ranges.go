package stripeio

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxGap is the most unwanted bytes that are fetched to join two ranges.
	maxGap = cfs.BlockSize

	blockMask = cfs.BlockSize - 1
)

// isPacked reports whether the rest of x's stripe may be of no use to a reader of x.
func isPacked(x *cfs.Extent) bool { return x.Len <= cfs.MaxPacked && x.Len < uint64(x.StripeLen) }

// stripeRange is the bytes [off, end) of a stripe.
type stripeRange struct {
	id       cfs.StripeID
	off, end uint32
}

func rangeOf(x *cfs.Extent) stripeRange {
	return stripeRange{x.Stripe, x.StripeOff, x.StripeOff + uint32(x.Len)}
}

func wholeStripe(x *cfs.Extent) stripeRange { return stripeRange{x.Stripe, 0, x.StripeLen} }

func (r stripeRange) len() int { return int(r.end - r.off) }

// blocks returns the smallest block-aligned range that includes r.
func (r stripeRange) blocks() stripeRange {
	return stripeRange{r.id, r.off &^ blockMask, (r.end + blockMask) &^ blockMask}
}

// compareStored orders extents by stripe, and then by their position in it.
func compareStored(a, b *cfs.Extent) int {
	return cmp.Or(
		cmp.Compare(a.Stripe.Session, b.Stripe.Session),
		cmp.Compare(a.Stripe.Counter, b.Stripe.Counter),
		cmp.Compare(a.StripeOff, b.StripeOff),
	)
}

// span is a range of a stripe that holds adjacent extents.
type span struct {
	stripeRange
	first  *cfs.Extent
	wanted int // the total length of the extents
}

// joinExtents returns the spans that hold extents, by file offset. It reorders extents.
func joinExtents(extents []*cfs.Extent) []span {
	slices.SortFunc(extents, compareStored)
	var spans []span
	for _, x := range extents {
		r := rangeOf(x)
		if n := len(spans); n == 0 || spans[n-1].id != r.id || r.off > spans[n-1].end+maxGap {
			spans = append(spans, span{stripeRange: r, first: x})
		}
		s := &spans[len(spans)-1]
		s.end = max(s.end, r.end)
		s.wanted += r.len()
	}
	slices.SortStableFunc(spans, func(a, b span) int { return cmp.Compare(a.first.Off, b.first.Off) })
	return spans
}

// readHistory remembers which blocks of up to maxTracked stripes have been read. A block belongs to
// the read that includes its first byte, so disjoint reads never share one.
type readHistory map[cfs.StripeID]*[historyWords]uint64

// historyWords holds a bit for each block of a 4 MiB stripe.
const historyWords = 4 << 20 / cfs.BlockSize / 64

// record adds a read, and reports whether it repeats part of an earlier one.
func (h readHistory) record(r stripeRange) (repeated bool) {
	seen := h[r.id]
	if seen == nil {
		if len(h) >= maxTracked {
			clear(h)
		}
		seen = new([historyWords]uint64)
		h[r.id] = seen
	}
	for block := (r.off + blockMask) / cfs.BlockSize; block*cfs.BlockSize < r.end; block++ {
		word, bit := &seen[block/64%historyWords], uint64(1)<<(block%64)
		repeated = repeated || *word&bit != 0
		*word |= bit
	}
	return repeated
}
