package fsm

import (
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// restriper makes passes through a harness's queue.
type restriper struct {
	*harness
	since uint64
}

func newRestriper(t *testing.T) (*restriper, cfs.SessionID) {
	h := newHarness(t)
	h.cluster(3, 2)
	h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.MaxLevel}, cfs.Op{Kind: cfs.OpReap})
	h.queue = NewRestripeQueue(h.index)
	return &restriper{harness: h}, h.open("x")
}

// pass checks how many windows a pass lists, and returns the rows that it reads.
func (r *restriper) pass(beforeNS int64, want int) (rows int) {
	r.t.Helper()
	state, found := &lookups{memKV: r.kv}, 0
	q := &cfs.Query{Kind: cfs.QueryWindows, BeforeNS: beforeNS, Since: r.since}
	for more := true; more; {
		a, err := r.queue.Read(state, q)
		if err != nil {
			r.t.Fatal(err)
		}
		found, more, q.Ino, q.Off = found+len(a.Windows), a.More, a.Next.Ino, a.Next.Off
	}
	if r.since = r.index; found != want {
		r.t.Fatalf("the pass lists %d windows, want %d", found, want)
	}
	r.do(0, cfs.Op{Kind: cfs.OpReap})
	return state.rows + state.gets
}

const whenIdle = 1 << 60

func TestRestripeQueueReadsOnlyChangedFiles(t *testing.T) {
	r, s := newRestriper(t)
	r.pass(whenIdle, 0)
	var counter uint64
	for range queuedPerPage + 100 {
		r.lay(s, &counter, layer{1, 0, 128 * kib, 1, 0})
	}
	fragmented := layer{0, 0, 4 * kib, 10, 0}
	last := r.lay(s, &counter, fragmented)
	r.pass(whenIdle, 1) // on the second page
	r.restripe(s, cfs.Window{Ino: last, End: 4 * mib}, &counter)
	r.pass(whenIdle, 0)

	r.lay(s, &counter, fragmented)
	// The file stays queued while it is busy, and until it has been rewritten.
	if rows := max(r.pass(0, 0), r.pass(0, 0), r.pass(whenIdle, 1), r.pass(whenIdle, 1)); rows > 200 {
		t.Errorf("a pass reads %d rows", rows)
	}
	r.queue = NewRestripeQueue(r.index) // as on a new leader
	r.pass(whenIdle, 1)
}

func TestRestripeQueueFindsUnchangedFiles(t *testing.T) {
	t.Run("sparse stripe", func(t *testing.T) {
		r, s := newRestriper(t)
		for i := range uint32(4) {
			x := cfs.Extent{Len: 100 * kib, Kind: cfs.ExtentStripe, PG: 1, Stripe: cfs.StripeID{Session: s, Counter: 1}, StripeOff: i * 100 * kib, StripeLen: 400 * kib}
			r.do(s, cfs.Op{Kind: cfs.OpWrite, Ino: r.create(s, fmt.Sprint(i)), Extents: []cfs.Extent{x}, Epochs: []cfs.PGEpoch{{PG: 1, Epoch: 1}}})
		}
		r.pass(whenIdle, 0)
		r.do(s, cfs.Op{Kind: cfs.OpUnlink, Dir: cfs.RootIno, Name: "0"})
		r.pass(0, 0)
		r.pass(whenIdle, 3)
	})
	t.Run("deleted snapshot", func(t *testing.T) {
		r, s := newRestriper(t)
		r.lay(s, new(uint64), layer{1, 0, 4 * kib, 200, 0})
		r.do(0, cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"})
		r.pass(whenIdle, 0)
		r.do(0, cfs.Op{Kind: cfs.OpDeleteSnapshot, Ino: cfs.RootIno, Name: "s"})
		r.pass(whenIdle, 1)
	})
}
