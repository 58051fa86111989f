package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// readDir lists one page of a directory. a.Attr is the directory and a.Dir.Ino its parent. A caller
// without search permission gets no attributes.
func (qr *querier) readDir(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	dir, k := qr.dir(q.Dir)
	search := k == cfs.KindOK
	if k == cfs.Access || k == cfs.KindOK {
		k = qr.may(dir, mayRead)
	}
	if k != cfs.KindOK {
		return k
	}
	a.Attr, a.Dir.Ino = dir.Attr, dir.Parent
	if len(q.Names) > 0 {
		qr.namedEntries(q, a)
	} else {
		qr.scanEntries(q, a)
	}
	if q.WithAttrs && search {
		qr.addAttrs(q, a.Entries)
	}
	return cfs.KindOK
}

// namedEntries lists those of q.Names that exist.
func (qr *querier) namedEntries(q *cfs.Query, a *cfs.Answer) {
	for _, name := range q.Names {
		if d, ok := txn.Load(&qr.View, schema.DirentKey(q.Dir, name), schema.DecodeDirent); ok {
			a.Entries = append(a.Entries, cfs.Dirent{Name: name, Ino: d.Ino, Mode: d.Mode})
		}
	}
}

// scanEntries lists the entries that follow the query's position.
func (qr *querier) scanEntries(q *cfs.Query, a *cfs.Answer) {
	a.ByCookie = q.ByCookie && qr.indexed(q.Dir)
	prefix := schema.Key(schema.PrefixDirent, uint64(q.Dir))
	start, nameAt := schema.DirentKey(q.Dir, q.Name), len(prefix)
	if a.ByCookie {
		prefix = schema.Key(schema.PrefixCookie, uint64(q.Dir))
		start, nameAt = schema.CookieKey(q.Dir, q.Off, q.Name), schema.CookieKeyPrefix
	}
	limit := listLimit(q.Limit)
	qr.Scan(append(start, 0), schema.After(prefix), func(key, v []byte) bool {
		if len(a.Entries) == limit {
			a.More = true
			return false
		}
		d, ok := schema.DecodeDirent(v)
		if !ok || len(key) <= nameAt {
			qr.Corrupt(key)
			return false
		}
		a.Entries = append(a.Entries, cfs.Dirent{Name: string(key[nameAt:]), Ino: d.Ino, Mode: d.Mode})
		return true
	})
}

// maxListingACLBytes bounds the ACLs that one listing reads and returns. It has room for ACLs of
// 127 entries on every file of a full page. The client must ask for those that are left out.
const maxListingACLBytes = 1 << 20

// addAttrs fills in the entries' attributes, and marks those without extended attributes. It reads
// in inode order, so that one seek covers a whole run of inodes that have none.
func (qr *querier) addAttrs(q *cfs.Query, entries []cfs.Dirent) {
	sorted := make([]*cfs.Dirent, len(entries))
	for i := range entries {
		sorted[i] = &entries[i]
	}
	slices.SortFunc(sorted, func(a, b *cfs.Dirent) int { return cmp.Compare(a.Ino, b.Ino) })
	aclBytes := 0
	for _, e := range sorted {
		n, ok := qr.inode(e.Ino)
		if !ok {
			qr.Corrupt(schema.InodeKey(e.Ino))
			return
		}
		e.Attr, e.NoXattrs = &n.Attr, !qr.inodeHasXattrs(n, sorted[len(sorted)-1].Ino)
		if !e.NoXattrs && aclBytes < maxListingACLBytes {
			e.ACLs = qr.requestedACLs(q, n)
			aclBytes += len(e.ACLs.Access) + len(e.ACLs.Default)
		}
	}
}

// hasXattrs reports whether an inode has extended attributes. Its seek also finds out which of the
// inodes up to last have none, so that later calls for those need no seek.
func (vw *view) hasXattrs(i, last cfs.Ino) bool {
	if r := vw.noXattrs; r.from <= i && i < r.to {
		return false
	}
	next := last + 1
	vw.Scan(schema.Key(schema.PrefixXattr, uint64(i)), schema.After(schema.Key(schema.PrefixXattr, uint64(last))), func(k, _ []byte) bool {
		if len(k) <= 9 {
			vw.Corrupt(k)
		} else {
			next = schema.InoAt(k, 1)
		}
		return false
	})
	vw.noXattrs.from, vw.noXattrs.to = i, next
	return next == i
}
