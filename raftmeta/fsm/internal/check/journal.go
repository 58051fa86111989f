package check

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// journal checks that the records have no gap, and agree with the counters and consumers.
func (c *checker) journal() {
	next, pos := c.counters[schema.JournalTailSeq], c.counters[schema.JournalTailPos]
	tail := c.counters[schema.JournalTail]
	c.sized(schema.PrefixChange, 13, func(k, v []byte) {
		r, ok := schema.DecodeChange(k, v)
		switch {
		case !ok:
			c.fault("invalid journal record %x", k)
			return
		case r.Index < tail || r.Index > c.counters[schema.Applied]:
			c.fault("journal record %x is not between the indexes %d and %d", k, tail, c.counters[schema.Applied])
		case r.Seq != next || r.Pos != pos:
			c.fault("journal record %x has number %d at byte %d, want %d at %d", k, r.Seq, r.Pos, next, pos)
		}
		if next == c.counters[schema.JournalTailSeq] && r.Index != tail {
			c.fault("the journal's first record has index %d, want %d", r.Index, tail)
		}
		next, pos = r.Seq+1, r.Pos+uint64(len(k)+len(v))
	})
	if next != c.counters[schema.JournalNext] || pos != c.counters[schema.JournalEnd] {
		c.fault("the journal ends at number %d and byte %d, not %d and %d", next, pos, c.counters[schema.JournalNext], c.counters[schema.JournalEnd])
	}
	var all []cfs.Consumer
	c.each(schema.PrefixConsumer, func(k, v []byte) {
		r, ok := schema.DecodeConsumer(k, v)
		if !ok || r.Index > c.counters[schema.Applied]+1 {
			c.fault("invalid consumer record %q", k)
			return
		}
		all = append(all, r)
	})
	if need := schema.OldestNeeded(all); need != c.counters[schema.JournalNeed] {
		c.fault("the consumers need the journal from index %d, not %d", need, c.counters[schema.JournalNeed])
	}
}
