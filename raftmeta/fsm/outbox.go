package fsm

import (
	"cmp"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// The outbox holds the changes that the other site has not acknowledged: one row for each command,
// keyed by the position after its last entry. A row keeps a reference to each stripe that it names,
// so the peer can read the data even if the file has changed since.

// leastRetained is the lowest default for the file data that the outbox may retain, in bytes.
const leastRetained = 64 << 20

// outbox returns the record, which is loaded once for each command. A change needs putOutbox.
func (t *tx) outbox() *schema.Outbox {
	f := t.features()
	if f.outbox == nil {
		if f.outbox, _ = load(t, schema.PairingKey(schema.PairingOutbox), schema.DecodeOutbox); f.outbox == nil {
			f.outbox = &schema.Outbox{}
		}
	}
	return f.outbox
}

func (t *tx) putOutbox(o *schema.Outbox) {
	t.set(schema.PairingKey(schema.PairingOutbox), t.encode().Outbox(o))
}

// recording reports whether changes go to the outbox.
func (t *tx) recording() bool { return t.features().paired && t.outbox().Recording }

// outboxRows calls fn with the rows that end after a position, until it returns false.
func (t *tx) outboxRows(from uint64, fn func(*schema.OutboxRow) bool) {
	t.scan(schema.OutboxKey(min(from, math.MaxUint64-1)+1), []byte{schema.PrefixOutbox + 1}, func(k, v []byte) bool {
		r, ok := schema.DecodeOutboxRow(k, v)
		if !ok {
			t.corrupt(k)
		}
		return ok && fn(&r)
	})
}

// appendRecord adds the entries of the command to the outbox, and stops it beyond its limits.
func (t *tx) appendRecord() {
	if len(t.out.entries) == 0 {
		return
	}
	o := t.outbox()
	r := &repl.Record{Position: o.Next, Index: t.index, TimeNS: t.stamp, Entries: t.out.entries}
	data := uint64(0)
	r.Stripes(func(x *cfs.Extent) { data += x.Len })
	val := t.encode().OutboxRow(r, o.End, data)
	o.Next += uint64(len(r.Entries))
	o.End = schema.Backlog{o.End.Bytes + uint64(len(val)), o.End.Data + data}
	t.set(schema.OutboxKey(o.Next), val)
	switch {
	case !o.Recording: // This command has stopped it.
		t.stopOutbox(o, o.StoppedNS)
	case o.End.Bytes-o.Start.Bytes > o.Limit.Bytes || o.End.Data-o.Start.Data > o.Limit.Data:
		t.stopOutbox(o, t.oldestUnacked(o))
	default:
		t.putOutbox(o)
	}
}

// oldestUnacked returns repl.Outbox.OldestNS.
func (t *tx) oldestUnacked(o *schema.Outbox) (ns int64) {
	if !o.Recording {
		return o.StoppedNS
	}
	if o.First < o.Next {
		t.outboxRows(o.First, func(r *schema.OutboxRow) bool {
			ns = r.TimeNS
			return false
		})
	}
	return ns
}

// stopOutbox gives up all rows. It skips a position, so that even a peer that had every entry finds
// a gap.
func (t *tx) stopOutbox(o *schema.Outbox, oldestNS int64) {
	o.Next++
	o.First, o.Start, o.Recording, o.StoppedNS = o.Next, o.End, false, oldestNS
	t.putOutbox(o)
}

// acknowledge gives up the rows that end at or before a position.
func (t *tx) acknowledge(position uint64) {
	o := t.outbox()
	if position <= o.First || position > o.Next {
		return
	}
	o.First, o.Start = o.Next, o.End
	t.outboxRows(position, func(r *schema.OutboxRow) bool {
		o.First, o.Start = r.Position, r.Before
		return false
	})
	t.putOutbox(o)
	t.trimOutbox(t.reapable())
}

func (t *tx) outboxTrims() bool {
	return t.features().registers && t.outbox().Tail < t.outbox().First
}

// trimOutbox deletes rows that were given up, until they and their references add up to limit.
func (t *tx) trimOutbox(limit int) {
	if !t.outboxTrims() {
		return
	}
	o := t.outbox()
	var ends []uint64
	var stripes []cfs.Extent
	tail := o.First
	t.outboxRows(o.Tail, func(row *schema.OutboxRow) bool {
		if row.End > o.First || len(ends)+len(stripes) >= limit {
			tail = min(row.Position, o.First)
			return false
		}
		if ends = append(ends, row.End); row.Data > 0 {
			var r repl.Record
			if repl.Decode(row.Record, &r) != nil {
				t.corrupt(schema.OutboxKey(row.End))
			}
			r.Stripes(func(x *cfs.Extent) { stripes = append(stripes, *x) })
		}
		return true
	})
	for _, end := range ends {
		t.del(schema.OutboxKey(end))
	}
	for i := range stripes {
		t.unref(&stripes[i])
	}
	t.reaped += len(ends) + len(stripes)
	o.Tail = tail
	t.putOutbox(o)
}

// limitOutbox sets the outbox's limits from the configuration and the devices.
func (t *tx) limitOutbox() {
	if !t.features().paired {
		return
	}
	raw := uint64(0)
	for _, d := range t.devices() {
		if d.State != cfs.StateOut {
			raw += d.Capacity
		}
	}
	c, o := t.replicationConfig(), t.outbox()
	o.Limit = schema.Backlog{cmp.Or(c.JournalBytes, repl.DefaultJournalBytes), cmp.Or(c.RetainedBytes, max(raw/repl.DefaultRetainedShare, leastRetained))}
	t.putOutbox(o)
}
