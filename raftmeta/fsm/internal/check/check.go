package check

import (
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// MaxExamples bounds the faults that a report describes; others are counted.
const MaxExamples = 100

// Report is the result of a check.
type Report struct {
	AppliedIndex uint64
	Inodes       uint64
	Extents      uint64
	Stripes      uint64
	Faults       uint64
	Examples     []string // of the faults, at most MaxExamples
}

// Run checks a state. It recounts at most batch suspect inodes or stripes in one pass.
func Run(r txn.Reader, batch int) (*Report, error) {
	c := &checker{state: new(txn.NewView(r)), batch: batch, counters: map[string]uint64{}, sessions: map[cfs.SessionID]*schema.Session{}, groups: map[cfs.PGID]*groupCount{}}
	c.anyQueued, c.anyStaged = c.state.AnyKey([]byte{schema.PrefixQueue}), c.state.AnyKey([]byte{schema.PrefixPairing, schema.PairingStage})
	c.volumeCounts, c.snapshotDirs = map[cfs.VolumeID]*volumeCount{}, map[cfs.Ino]bool{}
	for _, part := range []func(){
		c.strays, c.cluster, c.identity, c.mutes, c.useGaps, c.services, c.namespace, c.holds, c.locks, c.dependents,
		c.snapshots, c.volumes, c.owners, c.data, c.backups, c.feed, c.totals, c.journal, c.replication,
	} {
		if part(); c.state.Err() != nil {
			return nil, c.state.Err()
		}
	}
	c.report.AppliedIndex = c.counters[schema.Applied]
	return &c.report, nil
}

// checker is the state of one Run.
type checker struct {
	state  *txn.View
	batch  int
	report Report
	level  cfs.Level

	counters map[string]uint64
	sessions map[cfs.SessionID]*schema.Session
	groups   map[cfs.PGID]*groupCount
	inline   uint64 // bytes in inline extents
	stored   uint64 // bytes in extents, as the inodes say
	lockRows uint64
	// Whether the deletion queue, and the staging area of replication, have any rows.
	anyQueued, anyStaged bool

	volumeCounts map[cfs.VolumeID]*volumeCount
	ownerCounts  map[string]volumeCount // by schema.OwnerKey
	snapshotDirs map[cfs.Ino]bool       // inodes that are marked as having snapshots
	parked       uint64                 // stripes
}

// groupCount is the recounted usage of a group.
type groupCount struct {
	geometry cfs.Geometry
	schema.Usage
}

func (c *checker) fault(format string, args ...any) {
	if c.report.Faults++; len(c.report.Examples) < MaxExamples {
		c.report.Examples = append(c.report.Examples, fmt.Sprintf(format, args...))
	}
}

// wantsFaults reports whether to recount another batch. After the first, a full list of examples
// ends the recount, which would otherwise take quadratic time.
func (c *checker) wantsFaults(first bool) bool {
	return c.state.Err() == nil && (first || len(c.report.Examples) < MaxExamples)
}

// isQueued reports whether the rows of an inode's map are queued for deletion.
func (c *checker) isQueued(i cfs.Ino, m uint32) bool {
	return c.anyQueued && c.has(schema.MapKey(schema.PrefixQueue, i, m))
}

// each calls fn for the rows of a table.
func (c *checker) each(prefix byte, fn func(k, v []byte)) {
	c.state.Scan([]byte{prefix}, []byte{prefix + 1}, func(k, v []byte) bool {
		fn(k, v)
		return c.state.Err() == nil
	})
}

// sized is each for rows whose keys have the given length.
func (c *checker) sized(prefix byte, size int, fn func(k, v []byte)) {
	c.each(prefix, func(k, v []byte) {
		if len(k) != size {
			c.fault("key %q has %d bytes, want %d", k, len(k), size)
			return
		}
		fn(k, v)
	})
}

func (c *checker) has(key []byte) bool {
	_, ok := c.state.Get(key)
	return ok
}

// lookup reads a record. An invalid one is reported by the check of its own table.
func (c *checker) lookup[T any](key []byte, decode func([]byte) (T, bool)) (rec T, ok bool) {
	v, ok := c.state.Get(key)
	if !ok {
		return rec, false
	}
	return decode(v)
}

// strays reports keys that belong to no table.
func (c *checker) strays() {
	for p := 0; p < 256; p++ {
		first := p
		for p < 256 && !schema.Known(byte(p)) {
			p++
		}
		if first < p {
			c.state.Scan([]byte{byte(first)}, schema.After([]byte{byte(p - 1)}), func(k, _ []byte) bool {
				c.fault("key %q has an unknown prefix", k)
				return c.state.Err() == nil
			})
		}
	}
}

// dependents checks the rows that belong to an inode or a session.
func (c *checker) dependents() {
	c.sized(schema.PrefixTarget, 9, func(k, v []byte) {
		target, ok := schema.DecodeBytes(v)
		n, known := c.lookup(schema.InodeKey(schema.InoAt(k, 1)), schema.DecodeInode)
		if !ok || !known || n.Mode&cfs.ModeType != cfs.ModeSymlink || n.Size != uint64(len(target)) {
			c.fault("link target %x does not match a symbolic link", k)
		}
	})
	last, known := cfs.Ino(0), false
	c.each(schema.PrefixXattr, func(k, v []byte) {
		if len(k) < 10 {
			c.fault("attribute %q", k)
			return
		}
		if i := schema.InoAt(k, 1); i != last {
			last, known = i, c.isQueued(i, schema.XattrMap) != c.has(schema.InodeKey(i))
			if n, ok := c.lookup(schema.InodeKey(i), schema.DecodeInode); ok && n.Hints&schema.NoXattrs != 0 {
				c.fault("inode %d has extended attributes, but is flagged as having none", i)
			}
		}
		b, ok := schema.DecodeBytes(v)
		if !ok || !known {
			c.fault("extended attribute %q is invalid or has no inode", k)
		}
		if flag := schema.ACLFlag(string(k[9:])); ok && flag != 0 {
			c.acl(last, flag, b)
		}
		if string(k[9:]) == cfs.XattrDigest {
			c.digest(last)
		}
	})
	c.sized(schema.PrefixCutQueue, 9, func(_, _ []byte) {}) // A row may outlive its file's cut.
	c.sized(schema.PrefixEnded, 9, func(k, _ []byte) {
		if schema.Uint64(k[1:]) >= c.counters[schema.NextSession] {
			c.fault("session %d is marked as ended but was never opened", schema.Uint64(k[1:]))
		}
	})
	c.sized(schema.PrefixInos, 9, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		rs, ok := schema.DecodeInos(v)
		if !ok || c.sessions[id] == nil || rs[len(rs)-1].End.Counter() > c.counters[schema.NextIno] {
			c.fault("inode number grant %x of session %d is invalid, orphaned or not yet allocated", v, id)
		}
	})
	c.sized(schema.PrefixSuspension, 9, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		if _, ok := schema.DecodeSuspension(v); !ok || c.sessions[id] == nil {
			c.fault("the suspension of session %d is invalid or orphaned", id)
		}
	})
	c.absences()
	c.sized(schema.PrefixRangeHolder, 17, func(k, _ []byte) {
		if id := cfs.SessionID(schema.Uint64(k[1:])); c.sessions[id] == nil {
			c.fault("session %d has ended, but holds range leases", id)
		}
	})
	c.sized(schema.PrefixReply, 17, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		s := c.sessions[id]
		if _, ok := schema.DecodeReply(v); !ok || s == nil && !c.ended(id) || s != nil && schema.Uint64(k[9:]) < s.LowWater {
			c.fault("saved reply %x is invalid, orphaned or below its session's low-water mark", k)
		}
	})
}

// absences checks the rows and counters of the sessions that can replay.
func (c *checker) absences() {
	since := map[cfs.SessionID]uint64{}
	c.sized(schema.PrefixReplay, 9, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		r, ok := schema.DecodeReplay(v)
		if !ok || c.sessions[id] == nil || r.Absence > c.counters[schema.Watermark] {
			c.fault("the replay record of session %d is invalid, orphaned or above the watermark", id)
		}
		if r.Since != 0 {
			since[id] = r.Since
		}
	})
	c.counter(schema.Absences, uint64(len(since)))
	c.sized(schema.PrefixTouched, 25, func(k, _ []byte) {
		if id := cfs.SessionID(schema.Uint64(k[1:])); since[id] != schema.Uint64(k[9:]) && !c.has(schema.EndedKey(id)) {
			c.fault("changed entry %x belongs to no absence", k)
		}
	})
	c.sized(schema.PrefixBroken, 17, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		if _, ok := schema.DecodeBroken(k, v); !ok || c.sessions[id] == nil && !c.has(schema.EndedKey(id)) {
			c.fault("broken claim %x is invalid, or belongs to no session", k)
		}
	})
	var queues uint64
	c.each(schema.PrefixRemoved, func(k, v []byte) {
		if !schema.Valid(k, v) {
			c.fault("removed claim %x is invalid", k)
			return
		}
		id, isQueue := schema.SessionOfRemoval(k)
		if isQueue {
			queues++
		}
		hasSession := c.sessions[id] != nil || c.has(schema.EndedKey(id))
		if !hasSession || !c.has(schema.RemovalQueueKey(id)) {
			c.fault("removed claim %x belongs to no session's queue", k)
		}
	})
	c.counter(schema.RemovalQueues, queues)
}

// acl checks that an ACL is canonical and matches its inode.
func (c *checker) acl(i cfs.Ino, flag uint8, b []byte) {
	a, k := perm.ParseACL(b)
	if k != cfs.KindOK || a == nil || string(a.Encode()) != string(b) || flag == schema.HasACL && a.IsMode() {
		c.fault("inode %d: ACL %x", i, b)
		return
	}
	n, ok := c.lookup(schema.InodeKey(i), schema.DecodeInode)
	if ok && (n.Flags&flag == 0 || flag == schema.HasACL && a.Mode() != n.Mode&0o777 || flag == schema.HasDefaultACL && !n.IsDir()) {
		c.fault("inode %d: mode %o and flags %d do not match its ACL %x", i, n.Mode, n.Flags, b)
	}
}

// totals compares the stored usage and counters with the recount.
func (c *checker) totals() {
	c.sized(schema.PrefixUsage, 5, func(k, v []byte) {
		id := cfs.PGID(schema.Uint32(k[1:]))
		u, ok := schema.DecodeUsage(v)
		g := c.groups[id]
		if !ok || g == nil || u != g.Usage {
			c.fault("group %d has recorded usage %+v, counted %+v", id, u, g)
		}
		if g != nil {
			g.Stripes = 0 // seen
		}
	})
	var raw uint64
	ids := make([]cfs.PGID, 0, len(c.groups))
	for id, g := range c.groups {
		raw += g.Raw
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids {
		if g := c.groups[id]; g.Stripes != 0 {
			c.fault("group %d holds %+v, which is not recorded", id, g.Usage)
		}
	}
	for _, m := range []struct {
		name string
		want uint64
	}{{schema.Inodes, c.report.Inodes}, {schema.Sessions, uint64(len(c.sessions))}, {schema.InlineBytes, c.inline}, {schema.RawBytes, raw}, {schema.Locks, c.lockRows}} {
		c.counter(m.name, m.want)
	}
}

// digest checks that the inode of a digest row is flagged, unless it has been deleted.
func (c *checker) digest(i cfs.Ino) {
	if n, ok := txn.Load(c.state, schema.InodeKey(i), schema.DecodeInode); ok && n.Flags&schema.HasDigest == 0 {
		c.fault("inode %d has a digest, but is not flagged", i)
	}
}

func (c *checker) counter(name string, want uint64) {
	if c.counters[name] != want {
		c.fault("counter %s is %d, counted %d", name, c.counters[name], want)
	}
}
