package fuse

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestForcedReplyKeepsNewerSize(t *testing.T) {
	start := time.Now()
	for name, tc := range map[string]struct {
		latest observation
		want   uint64
	}{
		"grown meanwhile":     {observation{gen: 6, size: 200, at: start}, 200},
		"truncated meanwhile": {observation{gen: 6, size: 50, at: start}, 100},
		"older generation":    {observation{gen: 4, size: 200, at: start}, 100},
		"before the request":  {observation{gen: 6, size: 200, at: start.Add(-1)}, 100},
	} {
		fs, a := newFileSystem(backend{}, nil, nil), cfs.Attr{Ino: 7, Gen: 5, Size: 100}
		fs.sizer.views.ref(a.Ino, 1).latest = tc.latest
		if fs.caches.force(&request{start: start}, &a); a.Size != tc.want {
			t.Errorf("%s: the size is %d, want %d", name, a.Size, tc.want)
		}
	}
}

func TestPagesFilledDuringDropCount(t *testing.T) {
	var views views
	v, changed := views.ref(7, 1), contentVersion{size: 1}
	for _, refills := range []bool{true, false} {
		check(t, v.dropPages(func() error {
			if refills {
				v.filled()
			}
			return nil
		}))
		if got := v.hasOutdatedPagesLocked(changed); got != refills {
			t.Errorf("outdated pages: %t, want %t", got, refills)
		}
	}
	if views.ref(7, -1); views.get(7) != nil {
		t.Error("the view has outlasted its last reference")
	}
}
