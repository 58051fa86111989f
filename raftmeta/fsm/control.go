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
	case t.Level() < cfs.LevelReplication:
		return cfs.Unsupported
	case repl.Decode(op.Value, &c) != nil || !validControl(&c) || c.Extended() && !t.features().sharing:
		return cfs.Invalid
	case !t.features().paired || c.Pairing != t.Counter(schema.Pairing), c.Inbox != nil && c.Inbox.Serial != t.inbox().Serial+1:
		return cfs.NoLease
	}
	if c.Inbox != nil {
		t.PutMessage(schema.PairingKey(schema.PairingInbox), c.Inbox)
	}
	if c.Collect != 0 {
		t.versions.collectTombstones(min(c.Collect, t.Index))
	}
	if c.Reserve > 0 {
		res.Attr.Ino = t.newIno(cfs.RootIno, t.AddCounter(schema.NextIno, uint64(c.Reserve))-uint64(c.Reserve))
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
	t.stripes.copied = append(t.stripes.copied, c.Copied...)
	t.outbox.control(&c)
	return t.listAside(c.SetAside, c.TakeUp)
}

func validControl(c *repl.Control) bool {
	invalid := func(c repl.Conflict) bool { return !c.Valid() }
	return max(len(c.Resolved), len(c.Reported), len(c.SetAside), len(c.TakeUp), len(c.Copied), int(c.Reserve)) <= MaxControlItems &&
		!slices.ContainsFunc(c.Resolved, invalid) && !slices.ContainsFunc(c.Reported, invalid)
}

// addConflict counts and lists a conflict, unless that has been done. One of the other site that is
// older than a full list may have been listed before, and is ignored.
func (t *tx) addConflict(c *repl.Conflict, resolvedHere bool) {
	key := schema.ConflictKey(c)
	if _, known := t.Get(key); known {
		return
	}
	if t.PutMessage(key, c); t.Counter(schema.Conflicts) < repl.MaxConflicts {
		t.AddCounter(schema.Conflicts, 1)
	} else if oldest, _ := t.FirstKeys(schema.PairingKey(schema.PairingConflict), schema.PairingKey(schema.PairingConflict+1), 1); len(oldest) == 1 {
		if t.del(oldest[0]); !resolvedHere && bytes.Equal(oldest[0], key) {
			return
		}
	}
	t.AddCounter(schema.ConflictsOf(c.Kind), 1)
}

func (t *tx) listAside(add, remove []cfs.Ino) cfs.Kind {
	for _, i := range remove {
		if _, ok := t.Get(schema.AsideKey(i)); ok {
			t.del(schema.AsideKey(i))
			t.AddCounter(schema.SetAside, ^uint64(0))
		}
	}
	for _, i := range add {
		if _, ok := t.Get(schema.AsideKey(i)); ok {
			continue
		}
		if t.set(schema.AsideKey(i), []byte{schema.RecordVersion}); t.AddCounter(schema.SetAside, 1) > MaxSetAside {
			return cfs.Overloaded
		}
	}
	return cfs.KindOK
}
