package sim

import (
	"os"
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

func TestManyWritersOfOneFileCauseFewRecalls(t *testing.T) {
	const writers, record = 60, 10
	for name, spread := range map[string]time.Duration{"at once": 0, "within a second": time.Second} {
		t.Run(name, func(t *testing.T) {
			simulate(t, threeServers(), func(r *run) {
				s, ctx := r.sites[0], within(settleTimeout)
				s.put("output", nil)
				attr, err := s.steady[1].Lookup(ctx, root, cfs.RootIno, "output")
				r.must(err)
				var mounts []*mount
				for range writers {
					mounts = append(mounts, s.newMount())
				}
				want, before := content(1, 0, writers*record), s.recalls("share")
				var wg sync.WaitGroup
				for i, m := range mounts {
					wg.Go(func() { // No writer closes the file or syncs it.
						time.Sleep(spread * time.Duration(i) / writers)
						f, err := m.client.Open(ctx, attr.Ino, os.O_WRONLY)
						r.must(err)
						_, err = f.Write(ctx, want[i*record:][:record], uint64(i*record))
						r.must(err)
					})
				}
				wg.Wait()
				time.Sleep(200 * time.Millisecond) // for the metrics
				if n := s.recalls("share") - before; n == 0 || n > 5*writers {
					r.violated("%d recalls for %d writers", n, writers)
				}
				s.newMount().wantContent("output", want)
			})
		})
	}
}
