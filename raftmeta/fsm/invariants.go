package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/invariants"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// checkWrites asserts invariants 1 to 5 of the package doc on the rows that a command has written.
func checkWrites(c *command) {
	old := txn.NewView(c.Base()) // If it fails it finds nothing, and the command is unaffected.
	level, isReset := old.Level(), false
	for key, val := range c.Written {
		if key[0] == schema.PrefixCounter && string(key[1:]) == schema.Level {
			level = cfs.Level(binary.LittleEndian.Uint64(val))
		}
		if key[0] == schema.PrefixCounter && string(key[1:]) == schema.HighestStamp {
			isReset = true
		}
	}
	for key, val := range c.Written {
		if val == nil || old.Err() != nil {
			continue
		}
		invariants.Check(schema.Valid(key, val), "invalid row %q = %x", key, val)
		invariants.Check(schema.MinLevel(key[0]) <= level, "row %q at feature level %d", key, level)
		switch key[0] {
		case schema.PrefixCounter:
			wasReset := string(key[1:]) == schema.Stamp && isReset
			if !wasReset {
				checkCounter(&old, string(key[1:]), val)
			}
		case schema.PrefixSession:
			s, _ := schema.DecodeSession(val)
			was, ok := txn.Load(&old, key, schema.DecodeSession)
			invariants.Check(!ok || s.Floor >= was.Floor && s.LowWater >= was.LowWater && s.Highest >= was.Highest, "session %+v was %+v", s, was)
		case schema.PrefixStripe:
			s, _ := schema.DecodeStripe(val)
			invariants.Check(s.Saved <= s.Refs && (s.Refs == 0) == (s.Live == 0) && (s.Refs == 0 || !s.Parked), "stripe %x is %+v", key, s)
		case schema.PrefixInode:
			n, _ := schema.DecodeInode(val)
			invariants.Check(n.Ino == schema.InoAt(key, 1) && n.Gen <= c.Index && int64(n.Stored) >= 0 && (!n.IsDir() || n.Nlink >= 2), "inode %+v at index %d", n, c.Index)
			invariants.Check(n.Hints == 0 || level >= cfs.LevelContainment, "inode %d has hints at feature level %d", n.Ino, level)
		case schema.PrefixXattr:
			n, ok := c.inode(schema.InoAt(key, 1))
			invariants.Check(!ok || n.Hints&schema.NoXattrs == 0, "the inode of attribute %q is marked as having none", key)
		case schema.PrefixVolume:
			v, _ := schema.DecodeVolume(val)
			invariants.Check(int64(v.Bytes) >= 0 && int64(v.Inodes) >= 0 && (v.Snapshots == 0) == (v.Newest == 0), "volume %+v", v)
		}
	}
}

func checkCounter(old *txn.View, name string, val []byte) {
	switch name {
	case schema.Stamp, schema.Level, schema.NextIno, schema.NextPG, schema.NextSession, schema.Links, schema.LastVolume,
		schema.FeedFirst, schema.FeedNext, schema.JournalNext, schema.HybridClock:
		was, now := old.Counter(name), binary.LittleEndian.Uint64(val)
		invariants.Check(now >= was, "counter %s fell from %d to %d", name, was, now)
	case schema.Inodes, schema.Sessions, schema.Locks, schema.InlineBytes, schema.RawBytes, schema.Backups,
		schema.Volumes, schema.Quotas, schema.Snapshots, schema.Tombstones, schema.SetAside:
		invariants.Check(int64(binary.LittleEndian.Uint64(val)) >= 0, "counter %s is negative", name)
	}
}

// checkMerged asserts invariants 7 to 9 after a step has succeeded.
func (mg *merger) checkMerged() {
	s := &mg.step
	holds := func(ok bool, fault string) {
		invariants.Check(ok || mg.Err() != nil, "merge of inode %d %s: %+v", s.Ino, fault, s)
	}
	holds(len(mg.outbox.current.Inodes) == 0 || s.PublishLink || s.PublishPermissions || len(s.Inherit) > 0, "is sent back")
	holds(mg.Counter(schema.HybridClock) >= s.Latest() && mg.Counter(schema.NextIno) > s.Ino.Counter(), "is ahead of the counters")
	n, exists := mg.inode(s.Ino)
	for _, l := range s.Links {
		_, buried := mg.Get(schema.LinkTombstoneKey(s.Ino, l.ID))
		if !l.Live() {
			holds(buried, "left no tombstone")
			continue
		}
		d, _ := txn.Load(&mg.View, schema.DirentKey(l.Dir, l.Name), schema.DecodeDirent)
		holds(exists && d.Ino == s.Ino && mg.hasLink(n, l.Dir, l.Name), "left an incomplete link")
		holds(exists && mg.within(l.Dir, n, cfs.Conflict) != cfs.Conflict, "made a cycle")
	}
}
