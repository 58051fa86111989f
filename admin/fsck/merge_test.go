package fsck

import (
	"context"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestMergeRejectsUnorderedLists(t *testing.T) {
	at := func(counter uint64) item { return item{stripe: cfs.StripeID{Session: 1, Counter: counter}} }
	for _, c := range []struct {
		name     string
		pages    [][]item
		more, ok bool
	}{
		{"in order", [][]item{{at(1), at(2)}, {at(3)}}, false, true},
		{"empty", [][]item{{}}, false, true},
		{"repeated page", [][]item{{at(1), at(2)}, {at(1), at(2)}}, false, false},
		{"out of order", [][]item{{at(2), at(1)}}, false, false},
		{"empty page before the end", [][]item{{}}, true, false},
	} {
		n := 0
		l := startList(t.Context(), "list", func(context.Context, *item) ([]item, bool, error) {
			n++
			return c.pages[n-1], c.more || n < len(c.pages), nil
		}, nil)
		if err := merge([]*list{l}, func(*observation) error { return nil }); (err == nil) != c.ok {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
