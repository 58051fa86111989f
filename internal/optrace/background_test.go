package optrace

import (
	"testing"
	"time"
)

func TestScansAreListedOnlyByKind(t *testing.T) {
	r := New(1, 8)
	for i, kind := range []string{"create", "windows"} {
		var o Op
		o.Begin(r, uint64(i+1), time.Now())
		o.Is(kind, 0)
		o.End(time.Second<<i, "ok")
	}
	for filter, want := range map[string]string{"": "create", "windows": "windows"} {
		if got := r.Slowest(filter, time.Hour, 5); len(got) != 1 || got[0].Kind.String() != want {
			t.Errorf("filter %q: got %v, want only %s", filter, got, want)
		}
	}
}
