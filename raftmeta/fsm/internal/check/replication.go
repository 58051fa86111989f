package check

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// replication checks the rows of cfs.LevelReplication.
func (c *checker) replication() {
	var tombstones, aside, conflicts uint64
	c.each(schema.PrefixTombstone, func(k, v []byte) {
		tombstones++
		if s, ok := schema.DecodeTombstone(v); !ok || !schema.ValidTombstoneKey(k) || s.Index > c.counters[schema.Applied] {
			c.fault("invalid tombstone %q", k)
		}
	})
	c.each(schema.PrefixXattrVersion, func(k, v []byte) {
		if _, ok := schema.DecodeVersion(v); !ok || len(k) <= 9 || !c.hasRegister(schema.InoAt(k, 1), string(k[9:])) {
			c.fault("version %q is invalid or has no extended attribute", k)
		}
	})
	c.each(schema.PrefixPairing, func(k, v []byte) {
		if !schema.Valid(k, v) || !c.referentsExist(k, v) {
			c.fault("invalid replication record %q", k)
			return
		}
		aside += uint64(schema.FlagIf(k[1] == schema.PairingAside, 1))
		conflicts += uint64(schema.FlagIf(k[1] == schema.PairingConflict, 1))
	})
	c.counter(schema.Tombstones, tombstones)
	c.counter(schema.SetAside, aside)
	c.counter(schema.Conflicts, conflicts)
	c.outbox()
}

func (c *checker) hasRegister(i cfs.Ino, name string) bool {
	if name != repl.VolumeXattr {
		return c.has(schema.XattrKey(i, name))
	}
	n, ok := c.lookup(schema.InodeKey(i), schema.DecodeInode)
	return ok && n.IsVolumeRoot
}

// referentsExist reports whether the rows that a valid row of replication refers to exist.
func (c *checker) referentsExist(k, v []byte) bool {
	switch k[1] {
	case schema.PairingProvenance:
		s, ok := c.lookup(k[2:], schema.DecodeStripe)
		return ok && s.Copied
	case schema.PairingCopies:
		var row schema.CopiesRow
		return schema.DecodeMessage(v, &row) && !slices.ContainsFunc(row.Stripes, func(ref cfs.StripeRef) bool { return !c.has(schema.ProvenanceKey(ref)) })
	}
	return true
}

// outbox checks that the rows that are not acknowledged follow each other and add up.
func (c *checker) outbox() {
	o, ok := c.lookup(schema.PairingKey(schema.PairingOutbox), schema.DecodeOutbox)
	if !ok {
		o = &schema.Outbox{}
	}
	position, total := o.First, o.Start
	c.each(schema.PrefixOutbox, func(k, v []byte) {
		row, ok := schema.DecodeOutboxRow(k, v)
		var r repl.Record
		switch {
		case !ok || repl.Decode(row.Record, &r) != nil || r.Position != row.Position || r.Position+uint64(len(r.Entries)) != row.End || row.Position < o.Tail:
			c.fault("invalid outbox record %x", k)
		case row.End <= o.First:
		case row.Position != position || row.Before != total:
			c.fault("outbox record %x starts at %d after %+v, want %d after %+v", k, row.Position, row.Before, position, total)
			fallthrough
		default:
			position, total = row.End, schema.Backlog{Bytes: row.Before.Bytes + uint64(len(v)), Data: row.Before.Data + row.Data}
		}
	})
	if position != o.Next || total != o.End {
		c.fault("the outbox ends at %d with %+v, not at %d with %+v", position, total, o.Next, o.End)
	}
}

// outboxExtents calls fn with each reference of the outbox to a stripe.
func (c *checker) outboxExtents(fn func(*cfs.Extent)) {
	c.each(schema.PrefixOutbox, func(k, v []byte) {
		var r repl.Record
		if row, ok := schema.DecodeOutboxRow(k, v); ok && repl.Decode(row.Record, &r) == nil {
			r.Stripes(fn)
		}
	})
}
