package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// Config returns the replication configuration. It is zero if none was ever stored.
func (r Replica) Config() repl.Config { return r.t.replicationConfig() }

// Pairing returns Config().Pairing.
func (r Replica) Pairing() uint64 { return r.t.Counter(schema.Pairing) }

// Applied returns the log index of the state.
func (r Replica) Applied() uint64 { return r.t.Counter(schema.Applied) }

// Counters returns those that a joining site continues from.
func (r Replica) Counters() repl.Counters {
	return repl.Counters{Inodes: r.t.Counter(schema.NextIno), Links: r.t.Counter(schema.Links), Clock: r.t.Counter(schema.HybridClock)}
}

// Inbox returns how far the peer's changes are merged.
func (r Replica) Inbox() repl.Inbox { return r.t.inbox() }

// Outbox describes the changes that are kept for the peer.
func (r Replica) Outbox() repl.Outbox {
	o := r.t.outboxState()
	return repl.Outbox{
		Stream: o.Stream, First: o.First, Next: o.Next, Stopped: !o.Recording, OldestNS: r.t.oldestUnacked(o),
		Bytes: o.End.Bytes - o.Start.Bytes, DataBytes: o.End.Data - o.Start.Data, MaxBytes: o.Limit.Bytes, MaxDataBytes: o.Limit.Data,
	}
}

// Status returns the state of replication.
func (r Replica) Status() repl.Status {
	t := r.t
	s := repl.Status{
		Applied: r.Applied(), Inodes: t.Counter(schema.Inodes), Counters: r.Counters(), Outbox: r.Outbox(), Inbox: r.Inbox(),
		SetAside: t.Counter(schema.SetAside), Tombstones: t.Counter(schema.Tombstones),
	}
	for k := range repl.ConflictKinds {
		s.Conflicts[k] = t.Counter(schema.ConflictsOf(k))
	}
	return s
}

// Conflicts returns up to limit conflicts, oldest first. If last is not nil, they start after it.
func (r Replica) Conflicts(last *repl.Conflict, limit int) (all []repl.Conflict) {
	from := schema.PairingKey(schema.PairingConflict)
	if last != nil {
		from = append(schema.ConflictKey(last), 0)
	}
	r.t.Scan(from, schema.PairingKey(schema.PairingConflict+1), func(k, v []byte) bool {
		var c repl.Conflict
		if !schema.DecodeMessage(v, &c) {
			r.t.Corrupt(k)
		}
		all = append(all, c)
		return len(all) < limit && r.t.Err() == nil
	})
	return all
}

// SetAside returns up to limit inodes that could not be merged, from a number on.
func (r Replica) SetAside(from cfs.Ino, limit int) (inos []cfs.Ino) {
	keys, _ := r.t.FirstKeys(schema.AsideKey(from), schema.PairingKey(schema.PairingAside+1), limit)
	for _, k := range keys {
		inos = append(inos, cfs.Ino(schema.Uint64(k[len(k)-8:])))
	}
	return inos
}

// Path returns the path of a directory, or "" if it does not exist.
func (r Replica) Path(dir cfs.Ino) string { return r.t.path(dir) }

// Level returns the feature level.
func (r Replica) Level() cfs.Level { return r.t.Level() }

// Site returns Config().Site.
func (r Replica) Site() uint8 { return r.t.features().site }

// Space returns the capacity of the site for file data, and how much of it is free.
func (r Replica) Space() cfs.Statfs {
	var a cfs.Answer
	r.t.statfs(&cfs.Query{}, r.t.space(r.t.config().Map()), &a)
	return a.Statfs
}

// RootSnapshot returns a snapshot of the root that a schedule has taken, and whose name extends a
// prefix. Only its ID, Name and HeldBytes are set. It is zero if there is none.
func (r Replica) RootSnapshot(prefix, schedule string) cfs.Snapshot {
	for _, key := range r.t.AllKeys(schema.SnapshotNameKey(cfs.RootIno, prefix)) {
		if s, ok := r.t.snapshotAt(key); ok && s.Schedule == schedule {
			return cfs.Snapshot{ID: s.ID, Name: s.Name, HeldBytes: s.Held}
		}
	}
	return cfs.Snapshot{}
}
