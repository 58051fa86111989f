package client_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestOneQueryForEachSample(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, func(t *testing.T) {
		const files = 200
		cl, ctx := newCluster(t, oneDevice), t.Context()
		w, r := cl.mount(t), cl.mount(t)
		for i := range files / 2 {
			put(t, w, fmt.Sprint(i), randomBytes(uint64(i), 4000))
		}
		tagged := put(t, w, "tagged", nil)
		must(t, w.SetXattr(ctx, me, tagged, "user.a", []byte("b"), 0))
		others := cl.existing(t, "others", cfs.ModeDir|0o755) // Bulk opens do not reach these.
		for i := files / 2; i < files; i++ {
			untar(t, w, others, fmt.Sprint(i), randomBytes(uint64(i), 4000))
		}
		unmount(t, w)
		order := rand.New(rand.NewPCG(1, 2)).Perm(files / 2)
		queries := cl.countQueries()
		for _, i := range order {
			a, err := r.Lookup(ctx, cfs.RootIno, fmt.Sprint(i))
			must(t, err)
			_, err = r.GetXattr(ctx, a.Ino, cfs.XattrACLAccess)
			wantKind(t, err, cfs.NoAttr)
			check(t, r, fmt.Sprint(i), randomBytes(uint64(i), 4000))
		}
		if n := queries(cfs.QueryLookup) + queries(cfs.QueryGetXattr) + queries(cfs.QueryExtents) + queries(cfs.QueryGetAttr); n > files/2+2 {
			t.Errorf("%d queries for %d files", n, files/2)
		}
		check(t, r, "tagged", nil)
		_, err := r.GetXattr(ctx, tagged, "user.a")
		must(t, err)

		stat := func(names []int) (fetched uint64) {
			for _, i := range names {
				_, err := r.Lookup(ctx, others, fmt.Sprint(files/2+i))
				must(t, err)
			}
			return counter(t, r, "inline_bytes_fetched")
		}
		if before, after := stat(order[:files/4]), stat(order[files/4:]); after != before {
			t.Errorf("stat still fetches data: %d bytes", after-before)
		}
	})
}
