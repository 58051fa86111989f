package fsm

import (
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestReleasedReadWindows(t *testing.T) {
	h := newHarness(t)
	h.cluster(3, 2)
	s, counter := h.open("x"), uint64(0)
	fragmented := layer{size: 100, n: 20}
	a, b := h.lay(s, &counter, fragmented), h.lay(s, &counter, fragmented)
	m, err := ReadMap(h.kv)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ only, want []cfs.Ino }{{nil, []cfs.Ino{a, b}}, {[]cfs.Ino{b}, []cfs.Ino{b}}} {
		page, err := ReadWindows(h.kv, m, &cfs.Query{BeforeNS: 1 << 60}, c.only)
		if err != nil || page.Unsteady || !slices.Equal(page.Waiting, c.want) || len(page.Windows) != len(c.want) {
			t.Errorf("only %v: %+v, %v, want the windows of %v", c.only, page, err, c.want)
		}
	}
}
