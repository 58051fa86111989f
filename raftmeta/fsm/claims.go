package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// A ticket opens a whole stripe, so the state records which stripes have the bytes of only one
// volume. The session that wrote a stripe claims each range for the volume that it commits the
// range to. The stripe belongs to the volume of the first claim once that volume's claims cover it
// exactly.
//
// The row has no list of ranges. A range weighs weigh(end) - weigh(start), and only ranges that
// tile the stripe add up to the weight of the whole.

// weigh is the finalizer of SplitMix64. It maps 0 to 0.
func weigh(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// claimFor claims the extents of an operation that has succeeded.
func (st *stripeTable) claimFor(op *cfs.Op, res *cfs.Result) {
	switch {
	case len(op.Extents) == 0 || !st.features().tenants:
	case op.Kind == cfs.OpWrite || op.Kind == cfs.OpSwap:
		st.claim(op.Extents, res.Attr.Volume)
	case op.Kind == cfs.OpMerge || op.Kind == cfs.OpStage:
		if n, ok := st.inode(op.Ino); ok {
			st.claim(op.Extents, n.Volume)
		}
	}
}

func (st *stripeTable) claim(xs []cfs.Extent, v cfs.VolumeID) {
	for i := 0; i < len(xs) && v != 0; i++ {
		x := &xs[i]
		if x.Kind != cfs.ExtentStripe || x.Stripe.Session != st.sess {
			continue
		}
		switch s, ok := st.stripe(schema.RefOf(x)); {
		case !ok, volumeOf(s) != 0:
		case s.Volume == 0 || x.Len == uint64(s.Len):
			s.Volume, s.Unclaimed = v, weigh(uint64(s.Len))
			fallthrough
		case s.Volume == v:
			s.Unclaimed -= weigh(uint64(x.StripeOff)+x.Len) - weigh(uint64(x.StripeOff))
			st.store(schema.RefOf(x), s)
		}
	}
}

// volumeOf returns a volume that all bytes of a stripe belong to.
func volumeOf(s *schema.Stripe) cfs.VolumeID {
	if s.Unclaimed != 0 {
		return 0
	}
	return s.Volume
}
