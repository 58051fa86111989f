package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// maxFeedLooks bounds the rows that one ReadFeed examines.
const maxFeedLooks = 16 << 10

// FreedStripes reports whether the last command may have added to the delete feed.
func (m *Machine) FreedStripes() bool { return m.t.stripes.freed }

// appendToFeed adds a row to the delete feed, and drops the oldest if the feed is full.
func (st *stripeTable) appendToFeed(ref cfs.StripeRef) {
	pos := st.Counter(schema.FeedNext)
	st.Put(schema.FeedKey(pos), schema.EncodeFreed(&cfs.Freed{PG: ref.PG, Stripe: ref.Stripe}))
	st.SetCounter(schema.FeedNext, pos+1)
	if first := st.Counter(schema.FeedFirst); pos-first >= MaxFeed && pos-first-MaxFeed >= st.Counter(schema.FeedExtra) {
		st.Delete(schema.FeedKey(first))
		st.SetCounter(schema.FeedFirst, first+1)
	}
	st.freed = true
}

// ReadFeed answers a cfs.QueryFeed with the stripes of the groups for which wanted is true.
func ReadFeed(r Reader, q *cfs.Query, wanted func(cfs.PGID) bool) (*cfs.Answer, error) {
	t, a := inspect(r), &cfs.Answer{}
	t.feed(q, wanted, a)
	return a, t.Err()
}

func (qr *querier) feed(q *cfs.Query, wanted func(cfs.PGID) bool, a *cfs.Answer) {
	limit, looks, first := listLimit(q.Limit), 0, qr.Counter(schema.FeedFirst)
	a.Next = cfs.Window{Off: first, End: qr.Counter(schema.FeedNext) - 1}
	if q.Off >= a.Next.End {
		return
	}
	qr.Scan(schema.FeedKey(max(q.Off+1, first)), []byte{schema.PrefixFeed + 1}, func(k, v []byte) bool {
		f, ok := schema.DecodeFreed(schema.Uint64(k[1:]), v)
		switch looks++; {
		case !ok:
			qr.Corrupt(k)
		case len(a.Freed) == limit || looks > maxFeedLooks:
			a.More, a.Next.End = true, f.Pos-1
		case wanted(f.PG):
			a.Freed = append(a.Freed, f)
		}
		return ok && !a.More
	})
}
