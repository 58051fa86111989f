package fsck

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestReportIsCorruptOnlyWithEvidence(t *testing.T) {
	for _, c := range []struct {
		faults []Kind
		want   cfs.Kind
	}{
		{[]Kind{Unreadable}, cfs.Corrupt},
		{[]Kind{NotChecked}, cfs.Unavailable},
		{[]Kind{NotChecked, Unreadable}, cfs.Unavailable},
		{[]Kind{NotChecked, Unreadable, Missing}, cfs.Corrupt},
	} {
		var r Report
		for _, kind := range c.faults {
			r.Faults = append(r.Faults, Fault{Kind: kind, Count: 1})
		}
		if err := r.Err(); cfs.KindOf(err) != c.want {
			t.Errorf("%v: got %v, want %v", c.faults, err, c.want)
		}
	}
}
