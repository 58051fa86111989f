package fsm

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// readDir lists one page of a directory. a.Attr is the directory and a.Dir.Ino its parent. A caller
// without search permission gets no attributes.
func (t *tx) readDir(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	dir, k := t.dir(q.Dir)
	search := k == cfs.KindOK
	if k == cfs.Access || k == cfs.KindOK {
		k = t.may(dir, mayRead)
	}
	if k != cfs.KindOK {
		return k
	}
	a.Attr, a.Dir.Ino = dir.Attr, dir.Parent
	if len(q.Names) > 0 {
		t.namedEntries(q, a)
	} else {
		t.scanEntries(q, a)
	}
	if q.WithAttrs && search {
		t.addAttrs(a.Entries)
	}
	return cfs.KindOK
}

// namedEntries lists those of q.Names that exist.
func (t *tx) namedEntries(q *cfs.Query, a *cfs.Answer) {
	for _, name := range q.Names {
		if d, ok := load(t, schema.DirentKey(q.Dir, name), schema.DecodeDirent); ok {
			a.Entries = append(a.Entries, cfs.Dirent{Name: name, Ino: d.Ino, Mode: d.Mode})
		}
	}
}

// scanEntries lists the entries that follow the query's position.
func (t *tx) scanEntries(q *cfs.Query, a *cfs.Answer) {
	a.ByCookie = q.ByCookie && t.indexed(q.Dir)
	prefix := schema.Key(schema.PrefixDirent, uint64(q.Dir))
	start, nameAt := schema.DirentKey(q.Dir, q.Name), len(prefix)
	if a.ByCookie {
		prefix = schema.Key(schema.PrefixCookie, uint64(q.Dir))
		start, nameAt = schema.CookieKey(q.Dir, q.Off, q.Name), schema.CookieKeyPrefix
	}
	limit := listLimit(q.Limit)
	t.scan(append(start, 0), schema.After(prefix), func(key, v []byte) bool {
		if len(a.Entries) == limit {
			a.More = true
			return false
		}
		d, ok := schema.DecodeDirent(v)
		if !ok || len(key) <= nameAt {
			t.corrupt(key)
			return false
		}
		a.Entries = append(a.Entries, cfs.Dirent{Name: string(key[nameAt:]), Ino: d.Ino, Mode: d.Mode})
		return true
	})
}

// addAttrs fills in the entries' attributes, and marks those without extended attributes. It reads
// in inode order, so that one seek covers a whole run of inodes that have none.
func (t *tx) addAttrs(entries []cfs.Dirent) {
	sorted := make([]*cfs.Dirent, len(entries))
	for i := range entries {
		sorted[i] = &entries[i]
	}
	slices.SortFunc(sorted, func(a, b *cfs.Dirent) int { return cmp.Compare(a.Ino, b.Ino) })
	for _, e := range sorted {
		n, ok := t.inode(e.Ino)
		if !ok {
			t.corrupt(schema.InodeKey(e.Ino))
			return
		}
		e.Attr, e.NoXattrs = &n.Attr, !t.hasXattrs(e.Ino, sorted[len(sorted)-1].Ino)
	}
}

// hasXattrs reports whether an inode has extended attributes. Its seek also finds out which of the
// inodes up to last have none, so that later calls for those need no seek.
func (t *tx) hasXattrs(i, last cfs.Ino) bool {
	if r := t.noXattrs; r.from <= i && i < r.to {
		return false
	}
	next := last + 1
	t.scan(schema.Key(schema.PrefixXattr, uint64(i)), schema.After(schema.Key(schema.PrefixXattr, uint64(last))), func(k, _ []byte) bool {
		if len(k) <= 9 {
			t.corrupt(k)
		} else {
			next = schema.InoAt(k, 1)
		}
		return false
	})
	t.noXattrs.from, t.noXattrs.to = i, next
	return next == i
}
