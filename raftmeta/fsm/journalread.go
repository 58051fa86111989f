package fsm

import (
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// journalSize returns the number of records and their size.
func (vw *view) journalSize() (entries, bytes uint64) {
	return vw.Counter(schema.JournalNext) - vw.Counter(schema.JournalTailSeq), vw.Counter(schema.JournalEnd) - vw.Counter(schema.JournalTailPos)
}

// journalTrimmable reports whether there are records that no consumer needs.
func (vw *view) journalTrimmable() bool {
	need := vw.Counter(schema.JournalNeed)
	return vw.Counter(schema.JournalNext) != vw.Counter(schema.JournalTailSeq) && (need == 0 || vw.Counter(schema.JournalTail) < need)
}

// consumers returns the journal's consumers.
func (vw *view) consumers() (out []cfs.Consumer) {
	vw.Scan([]byte{schema.PrefixConsumer}, []byte{schema.PrefixConsumer + 1}, func(k, v []byte) bool {
		c, ok := schema.DecodeConsumer(k, v)
		if !ok {
			vw.Corrupt(k)
			return false
		}
		out = append(out, c)
		return true
	})
	return out
}

// changes lists the journal from a position on.
func (qr *querier) changes(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	// Below the needed index, the journal may have gaps.
	first, index, off := qr.Counter(schema.JournalNeed), q.Index, q.Off
	a.Next.Off = first
	switch {
	case q.Off > math.MaxUint32:
		return cfs.Invalid
	case first == 0:
		return cfs.NotFound
	case index == 0:
		index, off = first, 0
	case index < first:
		return cfs.Stale
	}
	limit, size := listLimit(q.Limit), 0
	qr.Scan(schema.ChangeKey(index, uint32(off)), []byte{schema.PrefixChange + 1}, func(k, v []byte) bool {
		if size += len(v); len(a.Changes) == limit || len(a.Changes) > 0 && size > maxListingInline {
			a.More = true
			return false
		}
		r, ok := schema.DecodeChange(k, v)
		if !ok {
			qr.Corrupt(k)
			return false
		}
		a.Changes = append(a.Changes, r.Change)
		return true
	})
	if !a.More {
		a.Next.End = qr.Counter(schema.Applied) + 1
	}
	return cfs.KindOK
}

// consumersWithLag also fills in each consumer's backlog.
func (qr *querier) consumersWithLag() []cfs.Consumer {
	all := qr.consumers()
	next, end := qr.Counter(schema.JournalNext), qr.Counter(schema.JournalEnd)
	for i := range all {
		qr.Scan(schema.ChangeKey(max(all[i].Index, qr.Counter(schema.JournalTail)), 0), []byte{schema.PrefixChange + 1}, func(k, v []byte) bool {
			r, ok := schema.DecodeChange(k, v)
			if !ok {
				qr.Corrupt(k)
				return false
			}
			all[i].Behind, all[i].BehindBytes = next-r.Seq, end-r.Pos
			return false
		})
	}
	return all
}

// Journal summarizes the change journal.
type Journal struct {
	Entries   uint64 // records, including those that await trimming
	Bytes     uint64 // of those records
	Consumers []cfs.Consumer
}

// ReadJournal returns the journal's size and its consumers' positions.
func ReadJournal(r Reader) (Journal, error) {
	t := inspect(r)
	j := Journal{Consumers: t.consumersWithLag()}
	j.Entries, j.Bytes = t.journalSize()
	return j, t.Err()
}
