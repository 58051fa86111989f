package driver

import (
	"testing"

	"github.com/claudefs/claudefs/internal/mountinfo"
)

func TestMayInclude(t *testing.T) {
	var x volumeIndex
	at := func(root string) mountinfo.Mount { return mountinfo.Mount{Dev: "0:1", Root: root} }
	for root, volume := range map[string]uint64{"/": 1, "/set": 1, "/a/data": 2, "/b/data": 3} {
		x.set(at(root), volume)
	}
	x.set(mountinfo.Mount{Dev: "0:2", Root: "/c/data"}, 4)
	for _, c := range []struct {
		root  string
		dirty []uint64
		want  bool
	}{
		{"/a/data", []uint64{1, 3}, false},
		{"/a/data", []uint64{2, 3}, true},
		{"/a/data", []uint64{4}, true}, // It may be nested, whatever another cluster calls 4.
		{"/set", []uint64{2}, false},
		{"/set", []uint64{1}, true},
		{"/", []uint64{2}, true},
		{"/unknown", []uint64{2}, true},
		{"/unknown", nil, false},
	} {
		if got := x.mayInclude(at(c.root), c.dirty); got != c.want {
			t.Errorf("%s with %v: got %v", c.root, c.dirty, got)
		}
	}
}
