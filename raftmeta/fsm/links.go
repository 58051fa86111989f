package fsm

import (
	"bytes"
	"iter"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// From cfs.LevelVolumes on, an inode knows its names. One is in its record, so that most inodes
// need no other row. OpReap adds the links of older entries, in key order.
const (
	// linkBatch is the number of older entries that one OpReap converts.
	linkBatch = 512
	// linkPage is the number of an inode's link rows that are read at a time.
	linkPage = 32
)

// linksOf yields the directory and the name of each link of an inode.
func (vw *view) linksOf(n *schema.Inode) iter.Seq[cfs.Link] {
	return func(yield func(cfs.Link) bool) {
		if n.Link.Dir != 0 && (!yield(n.Link) || n.IsDir() || n.Nlink == 1) {
			return
		}
		prefix := schema.Key(schema.PrefixLink, uint64(n.Ino))
		for from := prefix; ; {
			keys, all := vw.FirstKeys(from, schema.After(prefix), linkPage)
			for _, k := range keys {
				if len(k) > schema.LinkKeyPrefix && !yield(cfs.Link{Dir: schema.InoAt(k, 9), Name: string(k[schema.LinkKeyPrefix:])}) {
					return
				}
			}
			if all {
				return
			}
			from = append(keys[len(keys)-1], 0)
		}
	}
}

// addLink records a name that n.Nlink already counts. The caller stores the inode, as after
// removeLink and moveLink.
func (t *tx) addLink(n *schema.Inode, dir cfs.Ino, name string) {
	f := t.features()
	if !f.volumes {
		return
	}
	l := cfs.Link{Dir: dir, Name: name}
	if n.Nlink > 1 && !n.IsDir() {
		l.ID = uint64(cfs.MakeIno(f.site, 0, t.AddCounter(schema.Links, 1)))
	}
	t.putLink(n, l)
}

// putLink stores a link that a local operation has added or moved.
func (t *tx) putLink(n *schema.Inode, l cfs.Link) {
	t.versions.advance(&l.Version)
	t.storeLink(n, l)
	t.outbox.publishLink(n.Ino, register(l))
}

func (t *tx) storeLink(n *schema.Inode, l cfs.Link) {
	if n.Link.Dir == 0 {
		n.Link = l
		return
	}
	t.set(schema.LinkKey(n.Ino, l.Dir, l.Name), t.Encode().Link(&l))
}

// removeLink forgets a name and returns its link. ok is false if it had none yet.
func (t *tx) removeLink(n *schema.Inode, dir cfs.Ino, name string) (l cfs.Link, ok bool) {
	if n.Link.Dir == dir && n.Link.Name == name {
		l, n.Link = n.Link, cfs.Link{}
		return l, true
	}
	if !n.Extended {
		return l, false
	}
	key := schema.LinkKey(n.Ino, dir, name)
	if l, ok = txn.Load(&t.View, key, func(v []byte) (cfs.Link, bool) { return schema.DecodeLink(key, v) }); ok {
		t.del(key)
	}
	return l, ok
}

// buryLink is removeLink for a name that is gone for good. It leaves a tombstone for the other
// site.
func (t *tx) buryLink(n *schema.Inode, dir cfs.Ino, name string) {
	if old, ok := t.removeLink(n, dir, name); ok && t.features().paired {
		l := repl.Link{ID: old.ID, Version: old.Version, Saw: t.versions.contentSeen(n)}
		t.versions.advance(&l.Version)
		t.versions.setLinkTombstone(n.Ino, &l)
		t.outbox.publishLink(n.Ino, l)
	}
}

// register returns a live link in the form that replication uses.
func register(l cfs.Link) repl.Link {
	return repl.Link{ID: l.ID, Place: repl.Place{Dir: l.Dir, Name: l.Name}, Version: l.Version}
}

// moveLink records a rename.
func (t *tx) moveLink(n *schema.Inode, dir cfs.Ino, name string, newDir cfs.Ino, newName string) {
	l, ok := t.removeLink(n, dir, name)
	if !ok {
		t.addLink(n, newDir, newName)
		return
	}
	l.Dir, l.Name = newDir, newName
	t.putLink(n, l)
}

func (t *tx) hasLink(n *schema.Inode, dir cfs.Ino, name string) bool {
	if n.Link.Dir == dir && n.Link.Name == name {
		return true
	}
	_, ok := t.Get(schema.LinkKey(n.Ino, dir, name))
	return ok
}

// namedEntry is a directory entry with its key's fields.
type namedEntry struct {
	dir  cfs.Ino
	name string
	ino  cfs.Ino
}

// entriesFrom returns up to limit directory entries in [lo, hi), and the key of the next, or nil.
func (vw *view) entriesFrom(lo, hi []byte, limit int) (entries []namedEntry, next []byte) {
	vw.Scan(lo, hi, func(k, v []byte) bool {
		switch d, ok := schema.DecodeDirent(v); {
		case len(entries) == limit:
			next = bytes.Clone(k)
		case !ok || len(k) <= 9:
			vw.Corrupt(k)
		default:
			entries = append(entries, namedEntry{schema.InoAt(k, 1), string(k[9:]), d.Ino})
		}
		return next == nil && vw.Err() == nil
	})
	return entries, next
}

// linkEntries adds the links of the next batch of older entries. Storing their inodes also counts
// them in the root volume.
func (t *tx) linkEntries() {
	from, ok := t.Get(schema.CounterKey(schema.Unlinked))
	if !ok {
		return
	}
	entries, next := t.entriesFrom(bytes.Clone(from), []byte{schema.PrefixDirent + 1}, linkBatch)
	for _, e := range entries {
		n, ok := t.inode(e.ino)
		if !ok {
			t.Corrupt(schema.InodeKey(e.ino))
			return
		}
		if !t.hasLink(n, e.dir, e.name) {
			t.addLink(n, e.dir, e.name)
			t.storeInode(n)
		}
	}
	t.set(schema.CounterKey(schema.Unlinked), next)
}

// path returns the path of a directory, or "" if it does not exist. A path that is too deep to
// follow starts with "...".
func (vw *view) path(dir cfs.Ino) string {
	var names []string
	for dir != cfs.RootIno {
		n, ok := vw.inode(dir)
		if !ok || n.Link.Dir == 0 {
			return ""
		}
		if len(names) == maxDepth {
			slices.Reverse(names)
			return ".../" + strings.Join(names, "/")
		}
		names, dir = append(names, n.Link.Name), n.Link.Dir
	}
	slices.Reverse(names)
	return "/" + strings.Join(names, "/")
}
