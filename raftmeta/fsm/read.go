package fsm

import (
	"encoding/binary"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// MaxListing bounds the entries, extents, stripes, windows and feed rows of one answer, and is
// what a query without a limit gets.
const MaxListing = 1024

// maxListingInline bounds the inline bytes of one answer, which must fit a message.
const maxListingInline = 1 << 20

// querier answers queries.
type querier struct{ view }

func newQuerier(r Reader, cred cfs.Cred) *querier {
	return &querier{view{View: txn.NewView(r), cred: cred}}
}

// inspect returns a querier to which no permissions apply.
func inspect(r Reader) *querier { return newQuerier(r, cfs.Cred{}) }

// Read answers a query from the state. As with Apply, what the namespace says no
// to is in the answer, and an error means that the state or the KV is broken.
func Read(r Reader, q *cfs.Query) (*cfs.Answer, error) {
	t := newQuerier(r, q.Cred)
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
		t.feed(q, func(cfs.PGID) bool { return true }, a)
	case cfs.QueryStripes:
		t.stripes(q, a)
	case cfs.QueryGroupRows:
		t.groupRows(q, a)
	case cfs.QueryFates:
		a.Kind = t.fates(q.Stripes, a)
	case cfs.QueryUsage:
		a.Usage = t.usage()
	case cfs.QueryJournal:
		a.Kind = t.changes(q, a)
	case cfs.QueryConsumers:
		a.Consumers = t.consumersWithLag()
	case cfs.QuerySessions:
		t.sessions(q, a)
	case cfs.QueryLock:
		a.Kind = t.queryLock(q, a)
	case cfs.QueryService:
		a.Kind = t.serviceRecords(q, a)
	case cfs.QueryTokens:
		t.config().ListTokens(a)
	case cfs.QueryEnrolled:
		t.config().ListEnrolled(q.Name, listLimit(q.Limit), a)
	case cfs.QueryRevoked:
		t.config().ListUnlisted(q.Name, listLimit(q.Limit), a)
	case cfs.QueryGrants:
		t.listGrants(q, a)
	case cfs.QueryOwnerQuotas:
		a.Kind = t.listOwners(q, a)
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
	return a, t.Err()
}

func (qr *querier) readLiveOrSnapshot(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if subject(q).IsSnapshot() {
		return qr.readSnapshot(q, a)
	}
	k := qr.readNamespace(q, a)
	if q.Kind == cfs.QueryLookup && k == cfs.NotFound && q.Name == cfs.SnapshotsDirName && (a.Dir.HasSnapshots || q.ExportRoot != 0) {
		if d, ok := qr.snapshotsDir(q.Dir); ok {
			a.Attr, k = d.attr(), cfs.KindOK
		}
	}
	return k
}

// readNamespace answers a query about one inode or directory.
func (qr *querier) readNamespace(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	switch q.Kind {
	case cfs.QueryLookup:
		return qr.lookup(q, a)
	case cfs.QueryGetAttr:
		return qr.getAttr(q, a)
	case cfs.QueryReadDir:
		return qr.readDir(q, a)
	case cfs.QueryReadlink:
		return qr.readlink(q, a)
	case cfs.QueryGetXattr:
		return qr.getXattr(q, a)
	case cfs.QueryListXattr:
		return qr.listXattr(q, a)
	case cfs.QueryExtents:
		return qr.extents(q, a)
	}
	return cfs.BadRequest
}

// readWithMap answers a query that depends on the cluster's layout.
func (qr *querier) readWithMap(q *cfs.Query, m *cfs.Map, a *cfs.Answer) {
	switch q.Kind {
	case cfs.QueryStatfs:
		qr.statfs(q, qr.space(m), a)
	case cfs.QueryMap:
		a.Map = m
	case cfs.QueryWindows:
		qr.windows(q, qr.restripePolicy(m), a, nil)
	case cfs.QueryRelocations:
		qr.relocations(q, qr.restripePolicy(m), a)
	}
}

func listLimit(n uint32) int {
	if n == 0 || n > MaxListing {
		return MaxListing
	}
	return int(n)
}

func (qr *querier) getAttr(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	n, ok := qr.inode(q.Ino)
	if !ok {
		return cfs.Stale
	}
	a.Attr, a.ACLs = n.Attr, qr.requestedACLs(q, n)
	return cfs.KindOK
}

// extents lists an inode's extents in a range, with the inode that they belong to.
func (qr *querier) extents(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	n, ok := qr.inode(q.Ino)
	if !ok {
		return cfs.Stale
	}
	if k := qr.may(n, mayRead); k != cfs.KindOK {
		return k
	}
	if q.Open && q.Write && qr.Counter(schema.ReadOnly) != 0 {
		return cfs.ReadOnly
	}
	if q.Open && q.Session != 0 && n.Nlink == 0 {
		// Only the sessions that had an orphan open when it was unlinked may reopen it.
		if _, held := qr.Get(schema.HoldKey(n.Ino, q.Session)); !held {
			return cfs.Stale
		}
	}
	a.Attr = n.Attr
	a.Extents, a.More = qr.fileRows(n, q.Off, q.End, listLimit(q.Limit))
	inline := 0
	for i := range a.Extents {
		if inline += len(a.Extents[i].Inline); inline > maxListingInline {
			a.Extents, a.More = a.Extents[:i], true
			break
		}
	}
	return cfs.KindOK
}

func (qr *querier) lookup(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if len(q.Name) > cfs.MaxName {
		return cfs.NameTooLong
	}
	dir, k := qr.dir(q.Dir)
	if k != cfs.KindOK {
		return k
	}
	a.Dir = dir.Attr
	n, k := qr.entry(q.Dir, q.Name)
	if k != cfs.KindOK {
		return k
	}
	a.Attr, a.NoXattrs = n.Attr, q.OpenListed > 0 && !qr.inodeHasXattrs(n, n.Ino)
	a.ACLs = qr.requestedACLs(q, n)
	return cfs.KindOK
}

func (qr *querier) readlink(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if k := qr.getAttr(q, a); k != cfs.KindOK {
		return k
	}
	v, ok := txn.Load(&qr.View, schema.TargetKey(q.Ino), schema.DecodeBytes)
	if !ok {
		return cfs.Invalid
	}
	a.Value = v
	return cfs.KindOK
}

func (qr *querier) getXattr(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if k := cfs.CheckXattrName(q.Name); k != cfs.KindOK && !qr.isDigest(q.Name) {
		return k
	}
	n, ok := qr.inode(q.Ino)
	if !ok {
		return cfs.Stale
	}
	if k := qr.mayXattr(n, q.Name, mayRead); k != cfs.KindOK {
		return k
	}
	a.Attr, a.ACLs = n.Attr, qr.requestedACLs(q, n)
	v, ok := txn.Load(&qr.View, schema.XattrKey(q.Ino, q.Name), schema.DecodeBytes)
	if !ok {
		return cfs.NoAttr
	}
	a.Value = v
	return cfs.KindOK
}

func (qr *querier) listXattr(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if k := qr.getAttr(q, a); k != cfs.KindOK {
		return k
	}
	prefix := schema.Key(schema.PrefixXattr, uint64(q.Ino))
	qr.Scan(prefix, schema.After(prefix), func(k, _ []byte) bool {
		if name := string(k[len(prefix):]); name != cfs.XattrDigest && perm.XattrVisible(qr.caller(), name) {
			a.Names = append(a.Names, name)
		}
		return true
	})
	return cfs.KindOK
}

// stripes lists the stripe table of a group after a stripe.
func (qr *querier) stripes(q *cfs.Query, a *cfs.Answer) {
	limit := listLimit(q.Limit)
	prefix := binary.BigEndian.AppendUint32([]byte{schema.PrefixStripe}, uint32(q.PG))
	lo := prefix
	if q.Stripe != (cfs.StripeID{}) {
		lo = append(schema.StripeKey(q.PG, q.Stripe), 0)
	}
	qr.Scan(lo, schema.After(prefix), func(k, v []byte) bool {
		if len(a.Stripes) == limit {
			a.More = true
			return false
		}
		s, ok := schema.DecodeStripe(v)
		ref, whole := schema.StripeOfKey(k)
		if !ok || !whole {
			qr.Corrupt(k)
			return false
		}
		a.Stripes = append(a.Stripes, cfs.StripeInfo{StripeRef: ref, Len: s.Len, Refs: s.Refs, Live: s.Live, Saved: s.Saved})
		return true
	})
}

// usage returns the usage of the groups that are not empty.
func (qr *querier) usage() (out []cfs.GroupUsage) {
	prefix := []byte{schema.PrefixUsage}
	qr.Scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		u, ok := schema.DecodeUsage(v)
		if !ok || len(k) != 5 {
			qr.Corrupt(k)
			return false
		}
		out = append(out, cfs.GroupUsage{PG: cfs.PGID(binary.BigEndian.Uint32(k[1:])), Stripes: u.Stripes, RawBytes: u.Raw})
		return true
	})
	return out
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
	t := inspect(r)
	u := Usage{InlineBytes: t.Counter(schema.InlineBytes), RawBytes: t.Counter(schema.RawBytes), Inodes: t.Counter(schema.Inodes), Sessions: t.Counter(schema.Sessions)}
	u.InlineFull = u.InlineBytes > t.config().InlineLimit()/8*7
	u.Reapable = t.config().Upgrading() || t.journalTrimmable() || t.Counter(schema.Relabelling) != 0 || t.outboxTrims()
	for _, queue := range [...][]byte{{schema.PrefixQueue}, {schema.PrefixCutQueue}, {schema.PrefixEnded}, {schema.PrefixLockQueue}, {schema.PrefixOwnerQueue}, {schema.PrefixSnapshot, schema.SnapshotDeleted}, {schema.PrefixBackup, schema.BackupDropped}, schema.SweepKey()} {
		u.Reapable = u.Reapable || t.AnyKey(queue)
	}
	return u, t.Err()
}
