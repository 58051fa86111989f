package client_test

import (
	"sync"
	"testing"
)

// Large writes copy without the inode's lock, while others extend, overwrite and seal their chunks.
func TestConcurrentLargeWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, oneDevice).withoutHooks()
		c := cl.mount(t, exclusiveLeases)
		f := create(t, c, "f")
		const threads, pieces, piece = 4, 96, 96 << 10
		data := randomBytes(1, pieces*piece)
		var wg sync.WaitGroup
		for thread := range threads {
			wg.Go(func() {
				// Pairs of threads write the same bytes, so that any order gives the same file.
				for i := thread / 2 * pieces / 2; i < (thread/2+1)*pieces/2; i++ {
					_, err := f.Write(t.Context(), data[i*piece:][:piece], uint64(i*piece))
					if err == nil && thread == 0 && i%16 == 15 {
						err = f.Sync(t.Context())
					}
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		same(t, "before the commit", readAll(t, f, 1<<20), data)
		must(t, f.Close(t.Context()))
		check(t, cl.mount(t), "f", data)
	})
}
