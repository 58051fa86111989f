package fsm

import (
	"bytes"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
)

// From cfs.LevelVolumes on, an inode knows its names. One is in its record, so that most inodes
// need no other row. OpReap adds the links of older entries, in key order.
const (
	// markUnlinked holds the key of the first entry whose link may be missing. It is absent when all
	// are there.
	markUnlinked = "unlinked"
	// markLinks counts the link IDs that have been assigned.
	markLinks = "links"
	// linkBatch is the number of older entries that one OpReap converts.
	linkBatch = 512
	// linkKeyPrefix is the length of a link's key without the name.
	linkKeyPrefix = 1 + 8 + 8
)

func linkKey(i, dir cfs.Ino, name string) []byte {
	return append(key2(prefixName, uint64(i), uint64(dir)), name...)
}

func (e *enc) link(l *cfs.Link) []byte {
	e.u64(l.ID)
	e.version(&l.Version)
	return e.b
}

func (d *dec) link(l *cfs.Link) { l.ID, l.Version = d.u64(), d.version() }

func decodeLink(key, val []byte) (l cfs.Link, ok bool) {
	if len(key) <= linkKeyPrefix {
		return l, false
	}
	l.Dir, l.Name = cfs.Ino(u64of(key[9:])), string(key[linkKeyPrefix:])
	d := newDec(val)
	d.link(&l)
	return l, d.ok()
}

// addLink records a name that n.Nlink already counts. The caller stores the inode, as after
// removeLink and moveLink.
func (t *tx) addLink(n *inode, dir cfs.Ino, name string) {
	f := t.features()
	if !f.volumes {
		return
	}
	l := cfs.Link{Dir: dir, Name: name}
	if n.Nlink > 1 && !n.IsDir() {
		l.ID = uint64(cfs.MakeIno(f.site, 0, t.addMark(markLinks, 1)))
	}
	t.putLink(n, l)
}

// putLink stores a link that a local operation has added or moved.
func (t *tx) putLink(n *inode, l cfs.Link) {
	t.advance(&l.Version)
	t.storeLink(n, l)
	t.publishLink(n.Ino, register(l))
}

func (t *tx) storeLink(n *inode, l cfs.Link) {
	if n.link.Dir == 0 {
		n.link = l
		return
	}
	t.set(linkKey(n.Ino, l.Dir, l.Name), t.encode().link(&l))
}

// removeLink forgets a name and returns its link. ok is false if it had none yet.
func (t *tx) removeLink(n *inode, dir cfs.Ino, name string) (l cfs.Link, ok bool) {
	if n.link.Dir == dir && n.link.Name == name {
		l, n.link = n.link, cfs.Link{}
		return l, true
	}
	if !n.extended {
		return l, false
	}
	key := linkKey(n.Ino, dir, name)
	if l, ok = load(t, key, func(v []byte) (cfs.Link, bool) { return decodeLink(key, v) }); ok {
		t.del(key)
	}
	return l, ok
}

// buryLink is removeLink for a name that is gone for good. It leaves a tombstone for the other
// site.
func (t *tx) buryLink(n *inode, dir cfs.Ino, name string) {
	if old, ok := t.removeLink(n, dir, name); ok && t.features().paired {
		l := repl.Link{ID: old.ID, Version: old.Version, Saw: t.contentSeen(n)}
		t.advance(&l.Version)
		t.setLinkTombstone(n.Ino, &l)
		t.publishLink(n.Ino, l)
	}
}

// register returns a live link in the form that replication uses.
func register(l cfs.Link) repl.Link {
	return repl.Link{ID: l.ID, Place: repl.Place{Dir: l.Dir, Name: l.Name}, Version: l.Version}
}

// moveLink records a rename.
func (t *tx) moveLink(n *inode, dir cfs.Ino, name string, newDir cfs.Ino, newName string) {
	l, ok := t.removeLink(n, dir, name)
	if !ok {
		t.addLink(n, newDir, newName)
		return
	}
	l.Dir, l.Name = newDir, newName
	t.putLink(n, l)
}

func (t *tx) hasLink(n *inode, dir cfs.Ino, name string) bool {
	if n.link.Dir == dir && n.link.Name == name {
		return true
	}
	_, ok := t.get(linkKey(n.Ino, dir, name))
	return ok
}

// namedEntry is a directory entry with its key's fields.
type namedEntry struct {
	dir  cfs.Ino
	name string
	ino  cfs.Ino
}

// entriesFrom returns up to limit directory entries in [lo, hi), and the key of the next, or nil.
func (t *tx) entriesFrom(lo, hi []byte, limit int) (entries []namedEntry, next []byte) {
	t.scan(lo, hi, func(k, v []byte) bool {
		switch d, ok := decodeDirent(v); {
		case len(entries) == limit:
			next = bytes.Clone(k)
		case !ok || len(k) <= 9:
			t.corrupt(k)
		default:
			entries = append(entries, namedEntry{cfs.Ino(u64of(k[1:])), string(k[9:]), d.ino})
		}
		return next == nil && t.err == nil
	})
	return entries, next
}

// linkEntries adds the links of the next batch of older entries. Storing their inodes also counts
// them in the root volume.
func (t *tx) linkEntries() {
	from, ok := t.get(markKey(markUnlinked))
	if !ok {
		return
	}
	entries, next := t.entriesFrom(bytes.Clone(from), []byte{prefixDirent + 1}, linkBatch)
	for _, e := range entries {
		n, ok := t.inode(e.ino)
		if !ok {
			t.corrupt(inodeKey(e.ino))
			return
		}
		if !t.hasLink(n, e.dir, e.name) {
			t.addLink(n, e.dir, e.name)
			t.storeInode(n)
		}
	}
	t.set(markKey(markUnlinked), next)
}

// path returns the path of a directory, or "" if it does not exist. A path that is too deep to
// follow starts with "...".
func (t *tx) path(dir cfs.Ino) string {
	var names []string
	for dir != cfs.RootIno {
		n, ok := t.inode(dir)
		if !ok || n.link.Dir == 0 {
			return ""
		}
		if len(names) == maxDepth {
			slices.Reverse(names)
			return ".../" + strings.Join(names, "/")
		}
		names, dir = append(names, n.link.Name), n.link.Dir
	}
	slices.Reverse(names)
	return "/" + strings.Join(names, "/")
}
