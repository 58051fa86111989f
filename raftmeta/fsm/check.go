package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

const (
	// maxCheckExamples bounds the faults that a report describes; others are counted.
	maxCheckExamples = 100
	// checkBatch is how many suspect inodes or stripes Check recounts in one pass.
	checkBatch = 1 << 20
)

// CheckReport is what Check has found.
type CheckReport struct {
	AppliedIndex uint64
	Inodes       uint64
	Extents      uint64
	Stripes      uint64
	Faults       uint64
	Examples     []string // of the faults, at most maxCheckExamples
}

// Check recounts a whole state: entries against inodes, extents against the stripe table, both
// against the counters, and the form of every record. A fault is part of the report; an error means
// that the state cannot be read.
//
// It reads each row of a sound state about once, mostly in key order, and its memory does not grow
// with the number of files. It reads tables that disagree again to name the rows. If millions of
// rows are damaged, the number of faults is a lower bound.
func Check(r Reader) (*CheckReport, error) { return check(r, checkBatch) }

func check(r Reader, batch int) (*CheckReport, error) {
	c := &checker{t: &tx{kv: r}, batch: batch, marks: map[string]uint64{}, sessions: map[cfs.SessionID]*schema.Session{}, groups: map[cfs.PGID]*groupCount{}}
	c.anyQueued, c.anyStaged = c.t.anyKey([]byte{schema.PrefixQueue}), c.t.anyKey([]byte{schema.PrefixPairing, schema.PairingStage})
	c.volumeCounts, c.snapshotDirs = map[cfs.VolumeID]*volumeCount{}, map[cfs.Ino]bool{}
	for _, part := range []func(){
		c.strays, c.cluster, c.identity, c.namespace, c.holds, c.locks, c.belongings,
		c.snapshots, c.volumes, c.data, c.backups, c.feed, c.counters, c.journal, c.replication,
	} {
		if part(); c.t.err != nil {
			return nil, c.t.err
		}
	}
	c.report.AppliedIndex = c.marks[schema.Applied]
	return &c.report, nil
}

// checker is one run of Check.
type checker struct {
	t      *tx
	batch  int
	report CheckReport

	marks    map[string]uint64
	sessions map[cfs.SessionID]*schema.Session
	groups   map[cfs.PGID]*groupCount
	inline   uint64 // bytes in inline extents
	stored   uint64 // bytes in extents, as the inodes say
	lockRows uint64
	// Whether the deletion queue, and the staging area of replication, have any rows.
	anyQueued, anyStaged bool

	volumeCounts map[cfs.VolumeID]*volumeCount
	snapshotDirs map[cfs.Ino]bool // inodes that are marked as having snapshots
	parked       uint64           // stripes
}

// groupCount is a group and what was counted in it.
type groupCount struct {
	geometry cfs.Geometry
	schema.Usage
}

func (c *checker) bad(format string, args ...any) {
	if c.report.Faults++; len(c.report.Examples) < maxCheckExamples {
		c.report.Examples = append(c.report.Examples, fmt.Sprintf(format, args...))
	}
}

// wantsFaults reports whether to recount another batch. After the first, a full list of examples
// ends the recount, which would otherwise take quadratic time.
func (c *checker) wantsFaults(first bool) bool {
	return c.t.err == nil && (first || len(c.report.Examples) < maxCheckExamples)
}

// isQueued reports whether the rows of an inode's map are queued for deletion.
func (c *checker) isQueued(i cfs.Ino, m uint32) bool {
	return c.anyQueued && c.has(schema.MapKey(schema.PrefixQueue, i, m))
}

// each goes through the rows of a prefix.
func (c *checker) each(prefix byte, fn func(k, v []byte)) {
	c.t.scan([]byte{prefix}, []byte{prefix + 1}, func(k, v []byte) bool {
		fn(k, v)
		return c.t.err == nil
	})
}

// sized is each for rows whose keys have the given length.
func (c *checker) sized(prefix byte, size int, fn func(k, v []byte)) {
	c.each(prefix, func(k, v []byte) {
		if len(k) != size {
			c.bad("key %q has %d bytes, want %d", k, len(k), size)
			return
		}
		fn(k, v)
	})
}

func (c *checker) has(key []byte) bool {
	_, ok := c.t.get(key)
	return ok
}

// look reads a record; one that is broken is reported where its row is checked.
func look[T any](c *checker, key []byte, decode func([]byte) (T, bool)) (rec T, ok bool) {
	v, ok := c.t.get(key)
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
			c.t.scan([]byte{byte(first)}, schema.After([]byte{byte(p - 1)}), func(k, _ []byte) bool {
				c.bad("key %q has an unknown prefix", k)
				return c.t.err == nil
			})
		}
	}
}

// cluster checks marks, sessions and the layout.
func (c *checker) cluster() {
	c.each(schema.PrefixCounter, func(k, v []byte) {
		switch name := string(k[1:]); {
		case !schema.Valid(k, v):
			c.bad("counter %s has an invalid length of %d bytes", name, len(v))
		case len(v) == 8:
			c.marks[name] = binary.LittleEndian.Uint64(v)
		}
	})
	c.t.setMark(schema.Level, c.marks[schema.Level]) // in the overlay only: a broken mark must not end the check
	c.sized(schema.PrefixSession, 9, func(k, v []byte) {
		s, ok := schema.DecodeSession(v)
		if !ok || schema.Uint64(k[1:]) >= c.marks[schema.NextSession] {
			c.bad("invalid session record %x", k)
			return
		}
		c.sessions[cfs.SessionID(schema.Uint64(k[1:]))] = s
	})
	c.sized(schema.PrefixNode, 3, func(k, v []byte) {
		if n, ok := schema.DecodeNode(v); !ok || n.ID != cfs.NodeID(binary.BigEndian.Uint16(k[1:])) {
			c.bad("invalid node record %x", k)
		}
	})
	c.sized(schema.PrefixMember, 3, func(k, v []byte) {
		if m, ok := schema.DecodeMember(v); !ok || m.ID != cfs.NodeID(binary.BigEndian.Uint16(k[1:])) {
			c.bad("invalid member record %x", k)
		}
	})
	c.sized(schema.PrefixDevice, 5, func(k, v []byte) {
		if d, ok := schema.DecodeDevice(v); !ok || uint32(d.ID) != schema.Uint32(k[1:]) || d.FeedPos >= c.marks[schema.FeedNext] {
			c.bad("invalid device record %x", k)
		}
	})
	c.sized(schema.PrefixGroup, 5, func(k, v []byte) {
		g, ok := schema.DecodePG(v)
		if !ok || uint32(g.ID) != schema.Uint32(k[1:]) || uint64(g.ID) >= c.marks[schema.NextPG] {
			c.bad("invalid group record %x", k)
			return
		}
		c.groups[g.ID] = &groupCount{geometry: g.Geometry}
		if c.t.checkGroup(g) != cfs.KindOK {
			c.bad("group %+v violates the placement rule", *g)
		}
		if g.Key != 0 && !c.has(schema.DataKeyKey(g.Key)) {
			c.bad("group %d is encrypted with key %d, which does not exist", g.ID, g.Key)
		}
	})
	c.sized(schema.PrefixJob, 5, func(k, v []byte) {
		if j, ok := schema.DecodeJob(v); !ok || uint32(j.Device) != schema.Uint32(k[1:]) || !schema.ValidJob(j) || !c.has(schema.DeviceKey(j.Device)) {
			c.bad("invalid job record %x", k)
		}
	})
}

// ended reports that a session is gone and that what it left is being deleted.
func (c *checker) ended(s cfs.SessionID) bool {
	return c.sessions[s] == nil && c.has(schema.EndedKey(s))
}

// holds checks those of inodes without names, in both orders.
func (c *checker) holds() {
	c.sized(schema.PrefixHold, 17, func(k, _ []byte) {
		i, s := schema.InoAt(k, 1), cfs.SessionID(schema.Uint64(k[9:]))
		if n, ok := look(c, schema.InodeKey(i), schema.DecodeInode); !ok || n.Nlink != 0 || c.sessions[s] == nil && !c.ended(s) {
			c.bad("hold of inode %d by session %d: the inode is missing or linked, or the session is missing", i, s)
		}
		if !c.has(schema.HeldByKey(s, i)) {
			c.bad("hold of inode %d by session %d is not in the session's list", i, s)
		}
	})
	c.sized(schema.PrefixHeldBy, 17, func(k, _ []byte) {
		s, i := cfs.SessionID(schema.Uint64(k[1:])), schema.InoAt(k, 9)
		if !c.has(schema.HoldKey(i, s)) {
			c.bad("session %d lists a hold of inode %d that does not exist", s, i)
		}
	})
}

// belongings checks what belongs to inodes and sessions.
func (c *checker) belongings() {
	c.sized(schema.PrefixTarget, 9, func(k, v []byte) {
		target, ok := schema.DecodeBytes(v)
		n, known := look(c, schema.InodeKey(schema.InoAt(k, 1)), schema.DecodeInode)
		if !ok || !known || n.Mode&cfs.ModeType != cfs.ModeSymlink || n.Size != uint64(len(target)) {
			c.bad("link target %x does not match a symbolic link", k)
		}
	})
	last, known := cfs.Ino(0), false
	c.each(schema.PrefixXattr, func(k, v []byte) {
		if len(k) < 10 {
			c.bad("attribute %q", k)
			return
		}
		if i := schema.InoAt(k, 1); i != last {
			last, known = i, c.isQueued(i, schema.XattrMap) != c.has(schema.InodeKey(i))
		}
		b, ok := schema.DecodeBytes(v)
		if !ok || !known {
			c.bad("extended attribute %q is invalid or has no inode", k)
		}
		if flag := schema.ACLFlag(string(k[9:])); ok && flag != 0 {
			c.acl(last, flag, b)
		}
		if string(k[9:]) == cfs.XattrDigest {
			c.digest(last)
		}
	})
	c.sized(schema.PrefixEnded, 9, func(k, _ []byte) {
		if schema.Uint64(k[1:]) >= c.marks[schema.NextSession] {
			c.bad("session %d is marked as ended but was never opened", schema.Uint64(k[1:]))
		}
	})
	c.sized(schema.PrefixInos, 9, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		rs, ok := schema.DecodeInos(v)
		if !ok || c.sessions[id] == nil || rs[len(rs)-1].End.Counter() > c.marks[schema.NextIno] {
			c.bad("inode number grant %x of session %d is invalid, orphaned or not yet allocated", v, id)
		}
	})
	c.sized(schema.PrefixSuspension, 9, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		if _, ok := schema.DecodeSuspension(v); !ok || c.sessions[id] == nil {
			c.bad("the suspension of session %d is invalid or orphaned", id)
		}
	})
	c.sized(schema.PrefixReply, 17, func(k, v []byte) {
		id := cfs.SessionID(schema.Uint64(k[1:]))
		s := c.sessions[id]
		if _, ok := schema.DecodeReply(v); !ok || s == nil && !c.ended(id) || s != nil && schema.Uint64(k[9:]) < s.LowWater {
			c.bad("saved reply %x is invalid, orphaned or below its session's low-water mark", k)
		}
	})
}

// acl checks the row of an ACL: it has one form, and an inode that is there says that it has it.
func (c *checker) acl(i cfs.Ino, flag uint8, b []byte) {
	a, k := perm.ParseACL(b)
	if k != cfs.KindOK || a == nil || string(a.Encode()) != string(b) || flag == schema.HasACL && a.IsMode() {
		c.bad("inode %d: ACL %x", i, b)
		return
	}
	n, ok := look(c, schema.InodeKey(i), schema.DecodeInode)
	if ok && (n.Flags&flag == 0 || flag == schema.HasACL && a.Mode() != n.Mode&0o777 || flag == schema.HasDefaultACL && !n.IsDir()) {
		c.bad("inode %d: mode %o and flags %d do not match its ACL %x", i, n.Mode, n.Flags, b)
	}
}

// counters compares the marks with what was counted.
func (c *checker) counters() {
	c.sized(schema.PrefixUsage, 5, func(k, v []byte) {
		id := cfs.PGID(schema.Uint32(k[1:]))
		u, ok := schema.DecodeUsage(v)
		g := c.groups[id]
		if !ok || g == nil || u != g.Usage {
			c.bad("group %d has recorded usage %+v, counted %+v", id, u, g)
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
			c.bad("group %d holds %+v, which is not recorded", id, g.Usage)
		}
	}
	for _, m := range []struct {
		name string
		want uint64
	}{{schema.Inodes, c.report.Inodes}, {schema.Sessions, uint64(len(c.sessions))}, {schema.InlineBytes, c.inline}, {schema.RawBytes, raw}, {schema.Locks, c.lockRows}} {
		c.counter(m.name, m.want)
	}
}
