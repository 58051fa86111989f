package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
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
	c := &checker{t: &tx{kv: r}, batch: batch, marks: map[string]uint64{}, sessions: map[cfs.SessionID]*session{}, groups: map[cfs.PGID]*groupCount{}}
	c.anyQueued, c.anyStaged = c.t.anyKey([]byte{prefixQueue}), c.t.anyKey([]byte{prefixPairing, pairingStage})
	c.volumeCounts, c.snapshotDirs = map[cfs.VolumeID]*volumeCount{}, map[cfs.Ino]bool{}
	for _, part := range []func(){
		c.strays, c.cluster, c.identity, c.namespace, c.holds, c.locks, c.belongings,
		c.snapshots, c.volumes, c.data, c.backups, c.feed, c.counters, c.journal, c.replication,
	} {
		if part(); c.t.err != nil {
			return nil, c.t.err
		}
	}
	c.report.AppliedIndex = c.marks[markApplied]
	return &c.report, nil
}

// checker is one run of Check.
type checker struct {
	t      *tx
	batch  int
	report CheckReport

	marks    map[string]uint64
	sessions map[cfs.SessionID]*session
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
	usage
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
	return c.anyQueued && c.has(mapKey(prefixQueue, i, m))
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

func u64of(b []byte) uint64 { return binary.BigEndian.Uint64(b) }
func u32of(b []byte) uint32 { return binary.BigEndian.Uint32(b) }

// prefixes are all there are, in order.
const prefixes = "ACDEFGHIJKLMNPQRSTUVXYZbcdhiklmnoqrstuvwxy"

// strays looks for keys that nothing reads.
func (c *checker) strays() {
	lo := []byte{0}
	for i := 0; i <= len(prefixes); i++ {
		var hi []byte
		if i < len(prefixes) {
			hi = []byte{prefixes[i]}
		}
		if hi == nil || string(lo) < string(hi) {
			c.t.scan(lo, hi, func(k, _ []byte) bool {
				c.bad("key %q has an unknown prefix", k)
				return c.t.err == nil
			})
		}
		if hi != nil {
			lo = []byte{hi[0] + 1}
		}
	}
}

// cluster checks marks, sessions and the layout.
func (c *checker) cluster() {
	c.each(prefixMark, func(k, v []byte) {
		switch name := string(k[1:]); {
		case name == markCluster, name == markIdentity && len(v) == len(cfs.UUID{}):
		case (name == markUnindexed || name == markUnlinked) && len(v) > 9 && v[0] == prefixDirent:
		case len(v) != 8:
			c.bad("counter %s has an invalid length of %d bytes", name, len(v))
		default:
			c.marks[name] = binary.LittleEndian.Uint64(v)
		}
	})
	c.t.setMark(markLevel, c.marks[markLevel]) // in the overlay only: a broken mark must not end the check
	c.sized(prefixSession, 9, func(k, v []byte) {
		s, ok := decodeSession(v)
		if !ok || u64of(k[1:]) >= c.marks[markNextSession] {
			c.bad("invalid session record %x", k)
			return
		}
		c.sessions[cfs.SessionID(u64of(k[1:]))] = s
	})
	c.sized(prefixNode, 3, func(k, v []byte) {
		if n, ok := decodeNode(v); !ok || n.ID != cfs.NodeID(binary.BigEndian.Uint16(k[1:])) {
			c.bad("invalid node record %x", k)
		}
	})
	c.sized(prefixMember, 3, func(k, v []byte) {
		if m, ok := DecodeMember(v); !ok || m.ID != cfs.NodeID(binary.BigEndian.Uint16(k[1:])) {
			c.bad("invalid member record %x", k)
		}
	})
	c.sized(prefixDevice, 5, func(k, v []byte) {
		if d, ok := decodeDevice(v); !ok || uint32(d.ID) != u32of(k[1:]) || d.FeedPos >= c.marks[markFeedNext] {
			c.bad("invalid device record %x", k)
		}
	})
	c.sized(prefixGroup, 5, func(k, v []byte) {
		g, ok := decodePG(v)
		if !ok || uint32(g.ID) != u32of(k[1:]) || uint64(g.ID) >= c.marks[markNextPG] {
			c.bad("invalid group record %x", k)
			return
		}
		c.groups[g.ID] = &groupCount{geometry: g.Geometry}
		if c.t.checkGroup(g) != cfs.KindOK {
			c.bad("group %+v violates the placement rule", *g)
		}
		if g.Key != 0 && !c.has(dataKeyKey(g.Key)) {
			c.bad("group %d is encrypted with key %d, which does not exist", g.ID, g.Key)
		}
	})
	c.sized(prefixJob, 5, func(k, v []byte) {
		if j, ok := decodeJob(v); !ok || uint32(j.Device) != u32of(k[1:]) || !validJob(j) || !c.has(deviceKey(j.Device)) {
			c.bad("invalid job record %x", k)
		}
	})
}

// ended reports that a session is gone and that what it left is being deleted.
func (c *checker) ended(s cfs.SessionID) bool { return c.sessions[s] == nil && c.has(endedKey(s)) }

// holds checks those of inodes without names, in both orders.
func (c *checker) holds() {
	c.sized(prefixHold, 17, func(k, _ []byte) {
		i, s := cfs.Ino(u64of(k[1:])), cfs.SessionID(u64of(k[9:]))
		if n, ok := look(c, inodeKey(i), decodeInode); !ok || n.Nlink != 0 || c.sessions[s] == nil && !c.ended(s) {
			c.bad("hold of inode %d by session %d: the inode is missing or linked, or the session is missing", i, s)
		}
		if !c.has(heldByKey(s, i)) {
			c.bad("hold of inode %d by session %d is not in the session's list", i, s)
		}
	})
	c.sized(prefixHeldBy, 17, func(k, _ []byte) {
		s, i := cfs.SessionID(u64of(k[1:])), cfs.Ino(u64of(k[9:]))
		if !c.has(holdKey(i, s)) {
			c.bad("session %d lists a hold of inode %d that does not exist", s, i)
		}
	})
}

// belongings checks what belongs to inodes and sessions.
func (c *checker) belongings() {
	c.sized(prefixLink, 9, func(k, v []byte) {
		target, ok := decodeBytes(v)
		n, known := look(c, inodeKey(cfs.Ino(u64of(k[1:]))), decodeInode)
		if !ok || !known || n.Mode&cfs.ModeType != cfs.ModeSymlink || n.Size != uint64(len(target)) {
			c.bad("link target %x does not match a symbolic link", k)
		}
	})
	last, known := cfs.Ino(0), false
	c.each(prefixXattr, func(k, v []byte) {
		if len(k) < 10 {
			c.bad("attribute %q", k)
			return
		}
		if i := cfs.Ino(u64of(k[1:])); i != last {
			last, known = i, c.isQueued(i, xattrMap) != c.has(inodeKey(i))
		}
		b, ok := decodeBytes(v)
		if !ok || !known {
			c.bad("extended attribute %q is invalid or has no inode", k)
		}
		if flag := aclFlag(string(k[9:])); ok && flag != 0 {
			c.acl(last, flag, b)
		}
		if string(k[9:]) == cfs.XattrDigest {
			c.digest(last)
		}
	})
	c.sized(prefixEnded, 9, func(k, _ []byte) {
		if u64of(k[1:]) >= c.marks[markNextSession] {
			c.bad("session %d is marked as ended but was never opened", u64of(k[1:]))
		}
	})
	c.sized(prefixInos, 9, func(k, v []byte) {
		id := cfs.SessionID(u64of(k[1:]))
		rs, ok := decodeInos(v)
		if !ok || c.sessions[id] == nil || rs[len(rs)-1].end.Counter() > c.marks[markNextIno] {
			c.bad("inode number grant %x of session %d is invalid, orphaned or not yet allocated", v, id)
		}
	})
	c.sized(prefixSuspension, 9, func(k, v []byte) {
		id := cfs.SessionID(u64of(k[1:]))
		if _, ok := decodeSuspension(v); !ok || c.sessions[id] == nil {
			c.bad("the suspension of session %d is invalid or orphaned", id)
		}
	})
	c.sized(prefixReply, 17, func(k, v []byte) {
		id := cfs.SessionID(u64of(k[1:]))
		s := c.sessions[id]
		if _, ok := decodeReply(v); !ok || s == nil && !c.ended(id) || s != nil && u64of(k[9:]) < s.lowWater {
			c.bad("saved reply %x is invalid, orphaned or below its session's low-water mark", k)
		}
	})
}

// acl checks the row of an ACL: it has one form, and an inode that is there says that it has it.
func (c *checker) acl(i cfs.Ino, flag uint8, b []byte) {
	a, k := perm.ParseACL(b)
	if k != cfs.KindOK || a == nil || string(a.Encode()) != string(b) || flag == hasACL && a.IsMode() {
		c.bad("inode %d: ACL %x", i, b)
		return
	}
	n, ok := look(c, inodeKey(i), decodeInode)
	if ok && (n.flags&flag == 0 || flag == hasACL && a.Mode() != n.Mode&0o777 || flag == hasDefaultACL && !n.IsDir()) {
		c.bad("inode %d: mode %o and flags %d do not match its ACL %x", i, n.Mode, n.flags, b)
	}
}

// counters compares the marks with what was counted.
func (c *checker) counters() {
	c.sized(prefixUsage, 5, func(k, v []byte) {
		id := cfs.PGID(u32of(k[1:]))
		u, ok := decodeUsage(v)
		g := c.groups[id]
		if !ok || g == nil || u != g.usage {
			c.bad("group %d has recorded usage %+v, counted %+v", id, u, g)
		}
		if g != nil {
			g.stripes = 0 // seen
		}
	})
	var raw uint64
	ids := make([]cfs.PGID, 0, len(c.groups))
	for id, g := range c.groups {
		raw += g.raw
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids {
		if g := c.groups[id]; g.stripes != 0 {
			c.bad("group %d holds %+v, which is not recorded", id, g.usage)
		}
	}
	for _, m := range []struct {
		name string
		want uint64
	}{{markInodes, c.report.Inodes}, {markSessions, uint64(len(c.sessions))}, {markInline, c.inline}, {markRaw, raw}, {markLocks, c.lockRows}} {
		c.counter(m.name, m.want)
	}
}
