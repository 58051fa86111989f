package fsm

import (
	"bytes"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

const (
	// MaxSetAside bounds the inodes that are set aside. Beyond it, OpReplicate is cfs.Overloaded.
	MaxSetAside = 1 << 16
	// MaxControlItems bounds each list of a repl.Control, and the numbers that it reserves.
	MaxControlItems = 1024
)

// replicate executes the requests in a repl.Control.
func (t *tx) replicate(op *cfs.Op, res *cfs.Result) cfs.Kind {
	var c repl.Control
	switch {
	case t.level() < cfs.LevelReplication:
		return cfs.Unsupported
	case repl.Decode(op.Value, &c) != nil || !validControl(&c) || c.Extended() && !t.features().sharing:
		return cfs.Invalid
	case !t.features().paired || c.Pairing != t.mark(schema.Pairing), c.Inbox != nil && c.Inbox.Serial != t.inbox().Serial+1:
		return cfs.NoLease
	}
	if c.Inbox != nil {
		t.setMessage(schema.PairingKey(schema.PairingInbox), c.Inbox)
	}
	if c.Collect != 0 {
		t.collectTombstones(min(c.Collect, t.index))
	}
	if c.Reserve > 0 {
		res.Attr.Ino = t.newIno(cfs.RootIno, t.addMark(schema.NextIno, uint64(c.Reserve))-uint64(c.Reserve))
	}
	if c.DropStages {
		t.dropStages(!t.features().sharing)
	}
	for i := range c.Resolved {
		t.addConflict(&c.Resolved[i], true)
	}
	for i := range c.Reported {
		t.addConflict(&c.Reported[i], false)
	}
	t.regain(&c)
	t.transition(c.Transition)
	t.copied = append(t.copied, c.Copied...)
	t.controlOutbox(&c)
	return t.listAside(c.SetAside, c.TakeUp)
}

func validControl(c *repl.Control) bool {
	invalid := func(c repl.Conflict) bool { return !c.Valid() }
	return max(len(c.Resolved), len(c.Reported), len(c.SetAside), len(c.TakeUp), len(c.Copied), int(c.Reserve)) <= MaxControlItems &&
		!slices.ContainsFunc(c.Resolved, invalid) && !slices.ContainsFunc(c.Reported, invalid)
}

func (t *tx) controlOutbox(c *repl.Control) {
	if c.Start || c.Unpin || c.Pin != 0 {
		o := t.outbox()
		if o.Recording = o.Recording || c.Start; c.Unpin || c.Pin != 0 {
			o.Pinned = c.Pin
		}
		t.putOutbox(o)
	}
	if t.acknowledge(c.Acked); !t.recording() {
		return
	}
	e := &t.out.entry
	if e.Ack, e.Conflicts = c.Echo, c.Resolved; c.Barrier {
		e.Barrier = t.index
	}
}

// addConflict counts and lists a conflict, unless that has been done. One of the other site that is
// older than a full list may have been listed before, and is ignored.
func (t *tx) addConflict(c *repl.Conflict, resolvedHere bool) {
	key := schema.ConflictKey(c)
	if _, known := t.get(key); known {
		return
	}
	if t.setMessage(key, c); t.mark(schema.Conflicts) < repl.MaxConflicts {
		t.addMark(schema.Conflicts, 1)
	} else if oldest, _ := t.take(schema.PairingKey(schema.PairingConflict), schema.PairingKey(schema.PairingConflict+1), 1); len(oldest) == 1 {
		if t.del(oldest[0]); !resolvedHere && bytes.Equal(oldest[0], key) {
			return
		}
	}
	t.addMark(schema.ConflictsOf(c.Kind), 1)
}

func (t *tx) listAside(add, remove []cfs.Ino) cfs.Kind {
	for _, i := range remove {
		if _, ok := t.get(schema.AsideKey(i)); ok {
			t.del(schema.AsideKey(i))
			t.addMark(schema.SetAside, ^uint64(0))
		}
	}
	for _, i := range add {
		if _, ok := t.get(schema.AsideKey(i)); ok {
			continue
		}
		if t.set(schema.AsideKey(i), []byte{schema.RecordVersion}); t.addMark(schema.SetAside, 1) > MaxSetAside {
			return cfs.Overloaded
		}
	}
	return cfs.KindOK
}
