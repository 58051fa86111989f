package fsm

import (
	"bytes"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

const (
	// minFateRun is the fewest ascending stripes of a group for which a range scan is tried.
	minFateRun = 8
	// looksPerFate bounds the rows of that scan. A row costs about a tenth of a point read.
	looksPerFate = 4
)

// fates reports the liveness of stripes. One that has no row and is below its session's floor stays
// dead, because floors only rise. It is fastest if the stripes of each group ascend.
func (qr *querier) fates(refs []cfs.StripeRef, a *cfs.Answer) cfs.Kind {
	if len(refs) > cfs.MaxFates {
		return cfs.TooBig
	}
	next := cfs.SessionID(qr.Counter(schema.NextSession))
	floors := map[cfs.SessionID]uint64{}
	for i, committed := range qr.committed(refs) {
		if committed {
			a.Fates = append(a.Fates, cfs.FateLive)
			continue
		}
		s := refs[i].Stripe
		floor, known := floors[s.Session]
		if !known && s.Session < next { // A session to come has no floor.
			floor = qr.floor(s.Session)
			floors[s.Session] = floor
		}
		if s.Counter >= floor && floor != ^uint64(0) {
			a.Fates = append(a.Fates, cfs.FatePending)
		} else {
			a.Fates = append(a.Fates, cfs.FateDead)
		}
	}
	return cfs.KindOK
}

// committed reports for each stripe whether it has a row.
func (qr *querier) committed(refs []cfs.StripeRef) []bool {
	found := make([]bool, len(refs))
	for i := 0; i < len(refs); {
		end := i + 1
		for end < len(refs) && refs[end].PG == refs[i].PG && !refs[end].Stripe.Less(refs[end-1].Stripe) {
			end++
		}
		if end-i >= minFateRun {
			i += qr.scanRun(refs[i:end], found[i:end])
		}
		for ; i < end; i++ {
			_, found[i] = qr.Get(schema.StripeKey(refs[i].PG, refs[i].Stripe))
		}
	}
	return found
}

// scanRun is committed for ascending stripes of one group. It gives up if the table has many other
// rows between them, and returns how many it has decided.
func (qr *querier) scanRun(run []cfs.StripeRef, found []bool) (decided int) {
	last, looks := run[len(run)-1], 0
	want := schema.StripeKey(run[0].PG, run[0].Stripe)
	complete := true
	qr.Scan(bytes.Clone(want), append(schema.StripeKey(last.PG, last.Stripe), 0), func(k, _ []byte) bool {
		for order := bytes.Compare(want, k); order <= 0; order = bytes.Compare(want, k) {
			found[decided] = order == 0
			if decided++; decided == len(run) {
				return false
			}
			want = append(want[:0], schema.StripeKey(run[decided].PG, run[decided].Stripe)...)
		}
		looks++
		complete = looks < looksPerFate*(decided+minFateRun)
		return complete
	})
	if complete {
		return len(run)
	}
	return decided
}
