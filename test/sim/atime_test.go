package sim

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestOnlyTheFirstAccessTimeRecallsReaders(t *testing.T) {
	simulate(t, threeServers(), func(r *run) {
		s, ctx, data := r.sites[0], within(settleTimeout), content(1, 0, 100)
		s.put("weights", data)
		var readers []*mount
		for range 6 { // Each reports its access at another time.
			time.Sleep(2 * time.Second)
			readers = append(readers, s.newMount())
			readers[len(readers)-1].wantContent("weights", data)
		}
		before := s.recalls("attr")
		for range 35 {
			time.Sleep(time.Second)
			for _, m := range readers {
				m.wantContent("weights", data)
			}
		}
		if n := s.recalls("attr") - before; n == 0 || n > len(readers) {
			r.violated("%d recalls for %d readers", n, len(readers))
		}
		attr, err := s.steady[1].Lookup(ctx, root, cfs.RootIno, "weights")
		if r.must(err); attr.AtimeNS <= attr.MtimeNS {
			r.violated("the access time has not advanced")
		}
	})
}
