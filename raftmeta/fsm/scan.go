package fsm

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

const (
	// maxScanLooks bounds the inodes that one cfs.QueryScan examines.
	maxScanLooks = 16 << 10
	// maxScanLinks bounds the link rows that it examines for one inode.
	maxScanLinks = 1024
	// scannedBytes is about the size of a scanned inode or link without its names and values.
	scannedBytes = 128
)

// inodeScan is one cfs.QueryScan or cfs.QueryInodes.
type inodeScan struct {
	t    *querier // of the live state or the snapshot
	q    *cfs.Query
	a    *cfs.Answer
	size int

	snap *schema.Snapshot // nil for the live state
	// Of a snapshot: the newest generation in it, its root, and which directories are below that.
	newest uint64
	root   cfs.Ino
	inside map[cfs.Ino]bool
}

func (qr *querier) scanInodes(q *cfs.Query, a *cfs.Answer) cfs.Kind {
	if k := qr.config().Upgraded(); k != cfs.KindOK {
		return k
	}
	s := &inodeScan{t: qr, q: q, a: a, newest: schema.Forever, root: cfs.RootIno, inside: map[cfs.Ino]bool{}}
	a.Next.End = qr.Counter(schema.Applied)
	if q.Snapshot != 0 {
		snap, ok := qr.snapshot(q.Snapshot)
		if !ok {
			return cfs.Stale
		}
		s.t, s.snap, s.newest, s.root, a.Next.End = qr.at(snap), snap, snap.ID, snap.Dir, snap.ID
	}
	candidates := s.candidates
	if q.Kind == cfs.QueryInodes {
		candidates = s.requested
	}
	for _, n := range candidates() {
		if s.size > maxListingInline {
			a.More, a.Next.Ino = true, n.Ino
			break
		}
		if !s.add(n) {
			break
		}
	}
	qr.Fail(s.t.Err())
	return cfs.KindOK
}

// candidates returns the next inodes that have a name and a generation in the range.
func (s *inodeScan) candidates() (found []*schema.Inode) {
	looks := 0
	s.t.Scan(schema.InodeKey(s.q.Ino), []byte{schema.PrefixInode + 1}, func(k, v []byte) bool {
		n, ok := schema.DecodeInode(v)
		switch looks++; {
		case !ok:
			s.t.Corrupt(k)
		case looks > maxScanLooks || len(found) == listLimit(s.q.Limit):
			s.a.More, s.a.Next.Ino = true, n.Ino
		case n.Nlink > 0 && (n.Gen > s.q.Index || s.q.Index == 0) && n.Gen <= s.newest:
			found = append(found, n)
		}
		return !s.a.More && s.t.Err() == nil
	})
	return found
}

// requested returns the query's inodes that have a name, from its position on.
func (s *inodeScan) requested() (found []*schema.Inode) {
	for _, i := range s.q.Inos {
		if i < s.q.Ino {
			continue
		}
		if n, ok := s.t.inode(i); ok && n.Nlink > 0 && n.Gen <= s.newest {
			found = append(found, n)
		}
	}
	return found
}

// add appends an inode to the answer if it is in the scanned tree. It returns false if the answer
// ends among the inode's links.
func (s *inodeScan) add(n *schema.Inode) bool {
	resumed := n.Ino == s.q.Ino && s.q.Dir != 0
	links, more := s.links(n, resumed)
	if more {
		last := links[len(links)-1]
		s.a.More, s.a.Next.Ino, s.a.Dir.Ino, s.a.Value = true, n.Ino, last.Dir, []byte(last.Name)
	}
	out := cfs.ScannedInode{Attr: n.Attr, Born: n.Born, Versions: n.Versions}
	out.Attr.Owner = 0
	for _, l := range links {
		if s.contains(l.Dir) {
			out.Links = append(out.Links, l)
			s.size += scannedBytes + len(l.Name)
		}
	}
	if len(out.Links) == 0 && n.Ino != s.root {
		return !more
	}
	if n.Mode&cfs.ModeType == cfs.ModeSymlink {
		target, _ := txn.Load(&s.t.View, schema.TargetKey(n.Ino), schema.DecodeBytes)
		out.Target = string(target)
	}
	if s.q.WithAttrs {
		out.Xattrs = s.xattrs(n.Ino)
	}
	s.size += scannedBytes + len(out.Target)
	s.a.Inodes = append(s.a.Inodes, out)
	return !more
}

// links returns the names of an inode from the query's position on.
func (s *inodeScan) links(n *schema.Inode, resumed bool) (links []cfs.Link, more bool) {
	prefix := schema.Key(schema.PrefixLink, uint64(n.Ino))
	from := prefix
	switch {
	case resumed:
		from = append(schema.LinkKey(n.Ino, s.q.Dir, s.q.Name), 0)
	case n.Link.Dir != 0:
		links = append(links, n.Link)
	}
	if n.Link.Dir != 0 && (n.IsDir() || n.Nlink == 1) || n.Ino == cfs.RootIno {
		return links, false
	}
	s.t.Scan(from, schema.After(prefix), func(k, v []byte) bool {
		if l, ok := schema.DecodeLink(k, v); !ok {
			s.t.Corrupt(k)
		} else if more = len(links) == maxScanLinks; !more {
			links = append(links, l)
		}
		return !more && s.t.Err() == nil
	})
	return links, more
}

func (s *inodeScan) xattrs(i cfs.Ino) (all []cfs.Xattr) {
	if !s.t.hasXattrs(i, i+xattrLookahead) {
		return nil
	}
	prefix := schema.Key(schema.PrefixXattr, uint64(i))
	s.t.Scan(prefix, schema.After(prefix), func(k, v []byte) bool {
		value, ok := schema.DecodeBytes(v)
		if !ok {
			s.t.Corrupt(k)
		} else if name := string(k[len(prefix):]); name != cfs.XattrDigest {
			all = append(all, cfs.Xattr{Name: name, Value: value})
			s.size += len(name) + len(value)
		}
		return ok
	})
	return all
}

// contains reports whether the entries of a directory are in the scanned tree.
func (s *inodeScan) contains(dir cfs.Ino) bool {
	if s.snap == nil && s.root == cfs.RootIno {
		return true
	}
	var path []cfs.Ino
	inside, known := s.inside[dir]
	for ; !known; inside, known = s.inside[dir] {
		path = append(path, dir)
		s.inside[dir] = false // Directories outside the snapshot can appear to form a cycle.
		n, ok := s.t.inode(dir)
		if inside = dir == s.root; inside || !ok || n.Gen > s.newest || s.snap != nil && s.snap.LeavesOut(&n.Attr) {
			break
		}
		dir = n.Parent
	}
	for _, i := range path {
		s.inside[i] = inside
	}
	return inside
}
