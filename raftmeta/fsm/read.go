package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/layout"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// MaxListing bounds the entries, extents, stripes, windows and feed rows of one answer, and is
// what a query without a limit gets.
const MaxListing = 1024

// maxListingInline bounds the inline bytes of one answer, which must fit a message.
const maxListingInline = 1 << 20

// Read answers a query from the state. As with Apply, what the namespace says no
// to is in the answer, and an error means that the state or the KV is broken.
func Read(r Reader, q *cfs.Query) (*cfs.Answer, error) {
	t := &tx{kv: r, cred: q.Cred}
	a := &cfs.Answer{}
	switch q.Kind {
	case cfs.QueryLookup, cfs.QueryGetAttr, cfs.QueryReadDir, cfs.QueryReadlink, cfs.QueryGetXattr, cfs.QueryListXattr, cfs.QueryExtents:
		a.Kind = t.readLiveOrSnapshot(q, a)
	case cfs.QueryStatfs, cfs.QueryMap, cfs.QueryWindows, cfs.QueryRelocations:
		m, err := ReadMap(r)
		if err != nil {
			return nil, err
		}
		t.readWithMap(q, m, a)
	case cfs.QueryFeed:
		t.feed(q, a)
	case cfs.QueryStripes:
		t.stripes(q, a)
	case cfs.QueryFates:
		a.Kind = t.fates(q.Stripes, a)
	case cfs.QueryUsage:
		a.Usage = t.usage()
	case cfs.QueryJournal:
		a.Kind = t.changes(q, a)
	case cfs.QueryConsumers:
		a.Consumers = t.consumers()
	case cfs.QuerySessions:
		t.sessions(q, a)
	case cfs.QueryLock:
		a.Kind = t.queryLock(q, a)
	case cfs.QueryTokens:
		t.listTokens(a)
	case cfs.QueryEnrolled:
		t.listEnrolled(q, a)
	case cfs.QueryVolumes:
		a.Kind = t.listVolumes(q, a)
	case cfs.QuerySnapshots:
		t.listSnapshots(q, a)
	case cfs.QuerySchedules:
		t.listSchedules(q, a)
	case cfs.QueryBackups:
		a.Backups = t.listBackups()
	case cfs.QueryScan, cfs.QueryInodes:
		a.Kind = t.scanInodes(q, a)
	default:
		a.Kind = cfs.BadRequest
	}
	return a, t.err
}

func (t *tx) readLiveOrSnapshot(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if subject(q).IsSnapshot() {
		return t.readSnapshot(q, a)
	}
	k := t.readNamespace(q, a)
	if q.Kind == cfs.QueryLookup && k == cfs.NotFound && q.Name == cfs.SnapshotsDirName && (a.Dir.HasSnapshots || q.ExportRoot != 0) {
		if d, ok := t.snapshotsDir(q.Dir); ok {
			a.Attr, k = d.attr(), cfs.KindOK
		}
	}
	return k
}

// readNamespace answers a query about one inode or directory.
func (t *tx) readNamespace(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	switch q.Kind {
	case cfs.QueryLookup:
		return t.lookup(q, a)
	case cfs.QueryGetAttr:
		return t.getAttr(q.Ino, a)
	case cfs.QueryReadDir:
		return t.readDir(q, a)
	case cfs.QueryReadlink:
		return t.readlink(q.Ino, a)
	case cfs.QueryGetXattr:
		return t.getXattr(q, a)
	case cfs.QueryListXattr:
		return t.listXattr(q.Ino, a)
	case cfs.QueryExtents:
		return t.extents(q, a)
	}
	return cfs.BadRequest
}

// readWithMap answers a query that depends on the cluster's layout.
func (t *tx) readWithMap(q *cfs.Query, m *cfs.Map, a *cfs.Answer) {
	switch q.Kind {
	case cfs.QueryStatfs:
		if a.Statfs = t.statfs(m); q.Ino != 0 {
			t.volumeStatfs(q.Ino, a)
		}
	case cfs.QueryMap:
		a.Map = m
	case cfs.QueryWindows:
		t.windows(q, m, a)
	case cfs.QueryRelocations:
		t.relocations(q, m, a)
	}
}

func listLimit(n uint32) int {
	if n == 0 || n > MaxListing {
		return MaxListing
	}
	return int(n)
}

func (t *tx) getAttr(i cfs.Ino, a *cfs.Answer) cfs.Kind {
	n, ok := t.inode(i)
	if !ok {
		return cfs.Stale
	}
	a.Attr = n.Attr
	return cfs.KindOK
}

// extents lists an inode's extents in a range, with the inode that they belong to.
func (t *tx) extents(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	n, ok := t.inode(q.Ino)
	if !ok {
		return cfs.Stale
	}
	if k := t.may(n, mayRead); k != cfs.KindOK {
		return k
	}
	if q.Open && q.Write && t.mark(schema.ReadOnly) != 0 {
		return cfs.ReadOnly
	}
	if q.Open && q.Session != 0 && n.Nlink == 0 {
		// It is there for those who had it open when its last name went, and goes with them: who comes now has come too late.
		if _, held := t.get(schema.HoldKey(n.Ino, q.Session)); !held {
			return cfs.Stale
		}
	}
	a.Attr = n.Attr
	a.Extents, a.More = t.fileRows(n, q.Off, q.End, listLimit(q.Limit))
	inline := 0
	for i := range a.Extents {
		if inline += len(a.Extents[i].Inline); inline > maxListingInline {
			a.Extents, a.More = a.Extents[:i], true
			break
		}
	}
	return cfs.KindOK
}

func (t *tx) lookup(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if len(q.Name) > cfs.MaxName {
		return cfs.NameTooLong
	}
	dir, k := t.dir(q.Dir)
	if k != cfs.KindOK {
		return k
	}
	a.Dir = dir.Attr
	n, k := t.entry(q.Dir, q.Name)
	if k != cfs.KindOK {
		return k
	}
	a.Attr = n.Attr
	return cfs.KindOK
}

func (t *tx) readlink(i cfs.Ino, a *cfs.Answer) cfs.Kind {
	if k := t.getAttr(i, a); k != cfs.KindOK {
		return k
	}
	v, ok := load(t, schema.TargetKey(i), schema.DecodeBytes)
	if !ok {
		return cfs.Invalid
	}
	a.Value = v
	return cfs.KindOK
}

func (t *tx) getXattr(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if k := cfs.CheckXattrName(q.Name); k != cfs.KindOK && !t.isDigest(q.Name) {
		return k
	}
	n, ok := t.inode(q.Ino)
	if !ok {
		return cfs.Stale
	}
	if k := t.mayXattr(n, q.Name, mayRead); k != cfs.KindOK {
		return k
	}
	a.Attr = n.Attr
	v, ok := load(t, schema.XattrKey(q.Ino, q.Name), schema.DecodeBytes)
	if !ok {
		return cfs.NoAttr
	}
	a.Value = v
	return cfs.KindOK
}

func (t *tx) listXattr(i cfs.Ino, a *cfs.Answer) cfs.Kind {
	if k := t.getAttr(i, a); k != cfs.KindOK {
		return k
	}
	prefix := schema.Key(schema.PrefixXattr, uint64(i))
	t.scan(prefix, schema.After(prefix), func(k, _ []byte) bool {
		if name := string(k[len(prefix):]); name != cfs.XattrDigest && perm.XattrVisible(t.caller(), name) {
			a.Names = append(a.Names, name)
		}
		return true
	})
	return cfs.KindOK
}

func (t *tx) statfs(m *cfs.Map) cfs.Statfs {
	total, free := layout.Space(m, t.usage())
	return cfs.Statfs{TotalBytes: total, FreeBytes: free, Inodes: t.mark(schema.Inodes)}
}

// feed lists freed stripes after a position. An oldest row above Off+1 tells a
// device that it has missed some and must reconcile whole.
func (t *tx) feed(q *cfs.Query, a *cfs.Answer) {
	limit := listLimit(q.Limit)
	t.scan(schema.FeedKey(q.Off+1), []byte{schema.PrefixFeed + 1}, func(k, v []byte) bool {
		if len(a.Freed) == limit {
			a.More = true
			return false
		}
		f, ok := schema.DecodeFreed(binary.BigEndian.Uint64(k[1:]), v)
		if !ok {
			t.corrupt(k)
			return false
		}
		a.Freed = append(a.Freed, f)
		return true
	})
}

// stripes lists the stripe table of a group after a stripe.
func (t *tx) stripes(q *cfs.Query, a *cfs.Answer) {
	limit := listLimit(q.Limit)
	prefix := binary.BigEndian.AppendUint32([]byte{schema.PrefixStripe}, uint32(q.PG))
	lo := prefix
	if q.Stripe != (cfs.StripeID{}) {
		lo = append(schema.StripeKey(q.PG, q.Stripe), 0)
	}
	t.scan(lo, schema.After(prefix), func(k, v []byte) bool {
		if len(a.Stripes) == limit {
			a.More = true
			return false
		}
		s, ok := schema.DecodeStripe(v)
		ref, whole := schema.StripeOfKey(k)
		if !ok || !whole {
			t.corrupt(k)
			return false
		}
		a.Stripes = append(a.Stripes, cfs.StripeInfo{StripeRef: ref, Len: s.Len, Refs: s.Refs, Live: s.Live})
		return true
	})
}

// fates says what becomes of stripes that devices hold. One without a row that its
// session can no longer commit is dead for ever: floors only rise.
func (t *tx) fates(refs []cfs.StripeRef, a *cfs.Answer) cfs.Kind {
	if len(refs) > cfs.MaxFates {
		return cfs.TooBig
	}
	next := cfs.SessionID(t.mark(schema.NextSession))
	floors := map[cfs.SessionID]uint64{}
	for _, r := range refs {
		floor, known := floors[r.Stripe.Session]
		if !known {
			if floor = t.floor(r.Stripe.Session); r.Stripe.Session >= next {
				floor = 0 // a session to come
			}
			floors[r.Stripe.Session] = floor
		}
		fate := cfs.FateDead
		if _, committed := t.get(schema.StripeKey(r.PG, r.Stripe)); committed {
			fate = cfs.FateLive
		} else if r.Stripe.Counter >= floor && floor != ^uint64(0) {
			fate = cfs.FatePending
		}
		a.Fates = append(a.Fates, fate)
	}
	return cfs.KindOK
}

// usage lists what each group holds; one without a row holds nothing.
func (t *tx) usage() (out []cfs.GroupUsage) {
	prefix := []byte{schema.PrefixUsage}
	t.scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		u, ok := schema.DecodeUsage(v)
		if !ok || len(k) != 5 {
			t.corrupt(k)
			return false
		}
		out = append(out, cfs.GroupUsage{PG: cfs.PGID(binary.BigEndian.Uint32(k[1:])), Stripes: u.Stripes, RawBytes: u.Raw})
		return true
	})
	return out
}

// ReadMap is the cluster's layout.
func ReadMap(r Reader) (*cfs.Map, error) {
	t := &tx{kv: r}
	m := &cfs.Map{Version: t.mark(schema.MapVersion), Level: t.level()}
	if v, ok := t.get(schema.CounterKey(schema.ClusterID)); ok {
		m.ClusterID = string(v)
	}
	members := t.members()
	list(t, schema.PrefixNode, schema.DecodeNode, func(n *cfs.Node) {
		if len(members) > 0 { // what the node's record says is of the time before there were any
			n.Voter = false
		}
		for i := range members {
			if members[i].ID == n.ID {
				n.Voter, n.Learner = !members[i].Learner, members[i].Learner
			}
		}
		m.Nodes = append(m.Nodes, *n)
	})
	list(t, schema.PrefixDevice, schema.DecodeDevice, func(d *cfs.Device) { m.Devices = append(m.Devices, *d) })
	list(t, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) { m.Groups = append(m.Groups, *g) })
	list(t, schema.PrefixJob, schema.DecodeJob, func(j *cfs.Job) { m.Jobs = append(m.Jobs, *j) })
	t.identity(m)
	m.Identity, m.Settings = t.clusterIdentity(m), t.settings()
	m.Encryption = t.encryption()
	m.Volumes = cfs.VolumeSummary{Version: t.mark(schema.VolumesVersion), Quotas: t.features().quotas}
	return m, t.err
}

// list decodes every record of a prefix.
func list[T any](t *tx, prefix byte, decode func([]byte) (T, bool), each func(T)) {
	t.scan([]byte{prefix}, []byte{prefix + 1}, func(k, v []byte) bool {
		rec, ok := decode(v)
		if !ok {
			t.corrupt(k)
			return false
		}
		each(rec)
		return true
	})
}

// Usage is what the leader watches.
type Usage struct {
	InlineBytes uint64 // in inline extents
	RawBytes    uint64 // of all shards of all stripes
	Inodes      uint64
	Sessions    uint64
	InlineFull  bool // inline extents are refused soon
	Reapable    bool // OpReap has work
}

// ReadUsage reads the counters.
func ReadUsage(r Reader) (Usage, error) {
	t := &tx{kv: r}
	u := Usage{InlineBytes: t.mark(schema.InlineBytes), RawBytes: t.mark(schema.RawBytes), Inodes: t.mark(schema.Inodes), Sessions: t.mark(schema.Sessions)}
	u.InlineFull = u.InlineBytes > t.inlineLimit()/8*7
	u.Reapable = t.upgrading() || t.journalTrims() || t.mark(schema.Relabelling) != 0 || t.outboxTrims()
	for _, queue := range [...][]byte{{schema.PrefixQueue}, {schema.PrefixEnded}, {schema.PrefixLockQueue}, {schema.PrefixSnapshot, schema.SnapshotDeleted}, {schema.PrefixBackup, schema.BackupDropped}, schema.SweepKey()} {
		u.Reapable = u.Reapable || t.anyKey(queue)
	}
	return u, t.err
}
