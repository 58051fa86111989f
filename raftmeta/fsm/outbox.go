package fsm

import (
	"cmp"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// The outbox holds the changes that the other site has not acknowledged: one row for each command,
// keyed by the position after its last entry. A row keeps a reference to each stripe that it names,
// so the peer can read the data even if the file has changed since.

// leastRetained is the lowest default for the file data that the outbox may retain, in bytes.
const leastRetained = 64 << 20

// outboxWriter collects the changes of a command, and maintains the outbox.
type outboxWriter struct {
	*command
	stripes *stripeTable
	entries []repl.Entry
	current repl.Entry // of the current operation
	whole   int        // bytes that count against maxPublished
}

// outboxState returns the record, which is loaded once for each command. The caller saves a change
// with outboxWriter.store.
func (vw *view) outboxState() *schema.Outbox {
	f := vw.features()
	if f.outbox == nil {
		if f.outbox, _ = txn.Load(&vw.View, schema.PairingKey(schema.PairingOutbox), schema.DecodeOutbox); f.outbox == nil {
			f.outbox = &schema.Outbox{}
		}
	}
	return f.outbox
}

func (ow *outboxWriter) store(o *schema.Outbox) {
	ow.Put(schema.PairingKey(schema.PairingOutbox), ow.Encode().Outbox(o))
}

// recording reports whether changes go to the outbox.
func (ow *outboxWriter) recording() bool { return ow.features().paired && ow.outboxState().Recording }

// outboxRows calls fn with the rows that end after a position, until it returns false.
func (vw *view) outboxRows(from uint64, fn func(*schema.OutboxRow) bool) {
	vw.Scan(schema.OutboxKey(min(from, math.MaxUint64-1)+1), []byte{schema.PrefixOutbox + 1}, func(k, v []byte) bool {
		r, ok := schema.DecodeOutboxRow(k, v)
		if !ok {
			vw.Corrupt(k)
		}
		return ok && fn(&r)
	})
}

// appendRecord adds the entries of the command to the outbox, and stops it beyond its limits.
func (ow *outboxWriter) appendRecord() {
	if len(ow.entries) == 0 {
		return
	}
	o := ow.outboxState()
	r := &repl.Record{Position: o.Next, Index: ow.Index, TimeNS: ow.stamp, Entries: ow.entries}
	data := uint64(0)
	r.Stripes(func(x *cfs.Extent) { data += x.Len })
	val := ow.Encode().OutboxRow(r, o.End, data)
	o.Next += uint64(len(r.Entries))
	o.End = schema.Backlog{Bytes: o.End.Bytes + uint64(len(val)), Data: o.End.Data + data}
	ow.Put(schema.OutboxKey(o.Next), val)
	switch {
	case !o.Recording: // This command has stopped it.
		ow.stop(o, o.StoppedNS)
	case o.End.Bytes-o.Start.Bytes > o.Limit.Bytes || o.End.Data-o.Start.Data > o.Limit.Data:
		ow.stop(o, ow.oldestUnacked(o))
	default:
		ow.store(o)
	}
}

// oldestUnacked returns repl.Outbox.OldestNS.
func (vw *view) oldestUnacked(o *schema.Outbox) (ns int64) {
	if !o.Recording {
		return o.StoppedNS
	}
	if o.First < o.Next {
		vw.outboxRows(o.First, func(r *schema.OutboxRow) bool {
			ns = r.TimeNS
			return false
		})
	}
	return ns
}

// stop gives up all rows. It skips a position, so that even a peer that had every entry finds
// a gap.
func (ow *outboxWriter) stop(o *schema.Outbox, oldestNS int64) {
	o.Next++
	o.First, o.Start, o.Recording, o.StoppedNS = o.Next, o.End, false, oldestNS
	ow.store(o)
}

// acknowledge gives up the rows that end at or before a position.
func (ow *outboxWriter) acknowledge(position uint64) {
	o := ow.outboxState()
	if position <= o.First || position > o.Next {
		return
	}
	o.First, o.Start = o.Next, o.End
	ow.outboxRows(position, func(r *schema.OutboxRow) bool {
		o.First, o.Start = r.Position, r.Before
		return false
	})
	ow.store(o)
	ow.trim(ow.reapable())
}

func (vw *view) outboxTrims() bool {
	return vw.features().registers && vw.outboxState().Tail < vw.outboxState().First
}

// trim deletes rows that were given up, until they and their references add up to limit.
func (ow *outboxWriter) trim(limit int) {
	if !ow.outboxTrims() {
		return
	}
	o := ow.outboxState()
	var ends []uint64
	var stripes []cfs.Extent
	tail := o.First
	ow.outboxRows(o.Tail, func(row *schema.OutboxRow) bool {
		if row.End > o.First || len(ends)+len(stripes) >= limit {
			tail = min(row.Position, o.First)
			return false
		}
		if ends = append(ends, row.End); row.Data > 0 {
			var r repl.Record
			if repl.Decode(row.Record, &r) != nil {
				ow.Corrupt(schema.OutboxKey(row.End))
			}
			r.Stripes(func(x *cfs.Extent) { stripes = append(stripes, *x) })
		}
		return true
	})
	for _, end := range ends {
		ow.Delete(schema.OutboxKey(end))
	}
	for i := range stripes {
		ow.stripes.unref(&stripes[i])
	}
	ow.reaped += len(ends) + len(stripes)
	o.Tail = tail
	ow.store(o)
}

// setLimits sets the outbox's limits from the configuration and the devices.
func (ow *outboxWriter) setLimits() {
	if !ow.features().paired {
		return
	}
	raw := uint64(0)
	for _, d := range ow.config().Devices() {
		if d.State != cfs.StateOut {
			raw += d.Capacity
		}
	}
	c, o := ow.replicationConfig(), ow.outboxState()
	o.Limit = schema.Backlog{Bytes: cmp.Or(c.JournalBytes, repl.DefaultJournalBytes), Data: cmp.Or(c.RetainedBytes, max(raw/repl.DefaultRetainedShare, leastRetained))}
	ow.store(o)
}

func (ow *outboxWriter) control(c *repl.Control) {
	if c.Start || c.Unpin || c.Pin != 0 {
		o := ow.outboxState()
		if o.Recording = o.Recording || c.Start; c.Unpin || c.Pin != 0 {
			o.Pinned = c.Pin
		}
		ow.store(o)
	}
	if ow.acknowledge(c.Acked); !ow.recording() {
		return
	}
	e := &ow.current
	if e.Ack, e.Conflicts = c.Echo, c.Resolved; c.Barrier {
		e.Barrier = ow.Index
	}
}

// resetStream makes each site sync the other's whole tree.
func (ow *outboxWriter) resetStream(id uint64) {
	o := ow.outboxState()
	o.Stream, o.Pinned = id, 0
	ow.stop(o, ow.Now)
	old := ow.inbox()
	ow.PutMessage(schema.PairingKey(schema.PairingInbox), &repl.Inbox{Serial: old.Serial + 1, Syncs: old.Syncs})
}
