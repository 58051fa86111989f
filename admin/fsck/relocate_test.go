package fsck

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestSlotMovesOnlyWithoutLoss(t *testing.T) {
	const own, other = cfs.DeviceID(1 << 16), cfs.DeviceID(2 << 16)
	// Each letter is a stripe: its shard is on the slot's own device, the other, both or neither.
	for _, c := range []struct {
		stripes      string
		listed, want bool
	}{
		{"xxx", true, true},
		{"xxx", false, true},
		{"xb-", true, true},
		{"xx-", false, false},
		{"xxo", true, false},
		{"bbb", true, false},
		{"bbo", true, false},
	} {
		g := &cfs.PG{ID: 1, Geometry: cfs.Geo1p0, Epoch: 1, Slots: []cfs.Slot{{Device: own}}}
		count := newCensus(&layout{groups: map[cfs.PGID]*cfs.PG{1: g}, listed: map[cfs.DeviceID]bool{own: c.listed, other: true}})
		for _, where := range c.stripes {
			o := &observation{rows: []cfs.StripeInfo{{StripeRef: cfs.StripeRef{PG: 1}, Len: 4096}}}
			for _, d := range map[rune][]cfs.DeviceID{'o': {own}, 'x': {other}, 'b': {own, other}}[where] {
				o.shards = append(o.shards, shard{device: d, pg: 1, epoch: 1, len: 4096})
			}
			count.add(o)
		}
		if moves := count.moves(); len(moves) > 0 != c.want || c.want && moves[0] != (placement{1, 0, other}) {
			t.Errorf("%+v: the moves are %v", c, moves)
		}
	}
}
