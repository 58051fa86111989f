package fsm

import (
	"bytes"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// replication checks the rows of cfs.LevelReplication.
func (c *checker) replication() {
	var tombstones, aside, conflicts uint64
	c.each(prefixTombstone, func(k, v []byte) {
		tombstones++
		if s, ok := decodeTombstone(v); !ok || !validTombstoneKey(k) || s.index > c.marks[markApplied] {
			c.bad("invalid tombstone %q", k)
		}
	})
	c.each(prefixXattrVersion, func(k, v []byte) {
		if _, ok := decodeVersion(v); !ok || len(k) <= 9 || !c.hasRegister(cfs.Ino(u64of(k[1:])), string(k[9:])) {
			c.bad("version %q is invalid or has no extended attribute", k)
		}
	})
	c.each(prefixPairing, func(k, v []byte) {
		if len(k) < 2 || !c.validPairingRow(k, v) {
			c.bad("invalid replication record %q", k)
			return
		}
		aside += uint64(flagIf(k[1] == pairingAside, 1))
		conflicts += uint64(flagIf(k[1] == pairingConflict, 1))
	})
	c.counter(markTombstones, tombstones)
	c.counter(markSetAside, aside)
	c.counter(markConflicts, conflicts)
	c.outbox()
}

func (c *checker) hasRegister(i cfs.Ino, name string) bool {
	if name != repl.VolumeXattr {
		return c.has(xattrKey(i, name))
	}
	n, ok := look(c, inodeKey(i), decodeInode)
	return ok && n.isVolumeRoot
}

func (c *checker) validPairingRow(k, v []byte) (ok bool) {
	size := 2
	switch k[1] {
	case pairingAside:
		size, ok = 10, bytes.Equal(v, []byte{recordVersion})
	case pairingConfig:
		ok = decodeMessage(v, &repl.Config{})
	case pairingStage:
		size = 10
		_, ok = decodeStage(v)
	case pairingInbox:
		ok = decodeMessage(v, &repl.Inbox{})
	case pairingConflict:
		var conflict repl.Conflict
		return decodeMessage(v, &conflict) && conflict.Valid() && bytes.Equal(k, conflictKey(&conflict))
	case pairingOutbox:
		_, ok = decodeOutbox(v)
	case pairingProvenance:
		var row provenanceRow
		if !decodeMessage(v, &row) || !bytes.Equal(k, provenanceKey(row.Stripe)) {
			return false
		}
		s, ok := look(c, k[2:], decodeStripe)
		return ok && s.copied
	case pairingCopies:
		var row copiesRow
		size = len(copiesKey(repl.Origin{}))
		ok = decodeMessage(v, &row) && !slices.ContainsFunc(row.stripes, func(ref cfs.StripeRef) bool { return !c.has(provenanceKey(ref)) })
	case pairingSweep:
		_, ok = decodeSweep(v)
	}
	return ok && len(k) == size
}

// outbox checks that the rows that are not acknowledged follow each other and add up.
func (c *checker) outbox() {
	o, ok := look(c, pairingKey(pairingOutbox), decodeOutbox)
	if !ok {
		o = &outbox{}
	}
	position, total := o.first, o.start
	c.each(prefixOutbox, func(k, v []byte) {
		row, ok := decodeOutboxRow(k, v)
		var r repl.Record
		switch {
		case !ok || repl.Decode(row.record, &r) != nil || r.Position != row.position || r.Position+uint64(len(r.Entries)) != row.end || row.position < o.tail:
			c.bad("invalid outbox record %x", k)
		case row.end <= o.first:
		case row.position != position || row.before != total:
			c.bad("outbox record %x starts at %d after %+v, want %d after %+v", k, row.position, row.before, position, total)
			fallthrough
		default:
			position, total = row.end, backlog{row.before.bytes + uint64(len(v)), row.before.data + row.data}
		}
	})
	if position != o.next || total != o.end {
		c.bad("the outbox ends at %d with %+v, not at %d with %+v", position, total, o.next, o.end)
	}
}

// outboxExtents calls fn with each reference of the outbox to a stripe.
func (c *checker) outboxExtents(fn func(*cfs.Extent)) {
	c.each(prefixOutbox, func(k, v []byte) {
		var r repl.Record
		if row, ok := decodeOutboxRow(k, v); ok && repl.Decode(row.record, &r) == nil {
			r.Stripes(fn)
		}
	})
}
