package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// journal checks that the changes follow each other without a gap, and what is said of them
// and of their readers.
func (c *checker) journal() {
	next, pos := c.marks[schema.JournalTailSeq], c.marks[schema.JournalTailPos]
	tail := c.marks[schema.JournalTail]
	c.sized(schema.PrefixChange, 13, func(k, v []byte) {
		r, ok := schema.DecodeChange(k, v)
		switch {
		case !ok:
			c.bad("invalid journal record %x", k)
			return
		case r.Index < tail || r.Index > c.marks[schema.Applied]:
			c.bad("journal record %x is not between the indexes %d and %d", k, tail, c.marks[schema.Applied])
		case r.Seq != next || r.Pos != pos:
			c.bad("journal record %x has number %d at byte %d, want %d at %d", k, r.Seq, r.Pos, next, pos)
		}
		if next == c.marks[schema.JournalTailSeq] && r.Index != tail {
			c.bad("the journal's first record has index %d, want %d", r.Index, tail)
		}
		next, pos = r.Seq+1, r.Pos+uint64(len(k)+len(v))
	})
	if next != c.marks[schema.JournalNext] || pos != c.marks[schema.JournalEnd] {
		c.bad("the journal ends at number %d and byte %d, not %d and %d", next, pos, c.marks[schema.JournalNext], c.marks[schema.JournalEnd])
	}
	var all []cfs.Consumer
	c.each(schema.PrefixConsumer, func(k, v []byte) {
		r, ok := schema.DecodeConsumer(k, v)
		if !ok || r.Index > c.marks[schema.Applied]+1 {
			c.bad("invalid consumer record %q", k)
			return
		}
		all = append(all, r)
	})
	if need := schema.OldestNeeded(all); need != c.marks[schema.JournalNeed] {
		c.bad("the consumers need the journal from index %d, not %d", need, c.marks[schema.JournalNeed])
	}
}
