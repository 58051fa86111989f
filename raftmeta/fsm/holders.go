package fsm

import (
	"maps"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// LeasePlace identifies the holder of an exclusive inode lease and the location of the inode in
// the tree.
type LeasePlace struct {
	Ino    cfs.Ino
	Holder cfs.SessionID // 0 if there is none, or if the inode has no name
	// Anchor is in the same trees as the inode. It is the directory of a file that has one name, so
	// that many leases share it, and otherwise the inode itself.
	Anchor cfs.Ino
}

func leasePlace(n *schema.Inode) LeasePlace {
	switch {
	case n.Owner == 0 || n.Nlink == 0:
		return LeasePlace{Ino: n.Ino}
	case !n.IsDir() && n.Nlink == 1 && n.Link.Dir != 0:
		return LeasePlace{Ino: n.Ino, Holder: n.Owner, Anchor: n.Link.Dir}
	}
	return LeasePlace{Ino: n.Ino, Holder: n.Owner, Anchor: n.Ino}
}

// ChangedLeasePlaces yields the place of each inode that the last command wrote or removed.
func (m *Machine) ChangedLeasePlaces(yield func(LeasePlace) bool) {
	for key, val := range m.t.Written {
		if key[0] != schema.PrefixInode {
			continue
		}
		place := LeasePlace{Ino: schema.InoAt(key, 1)}
		if n, ok := schema.DecodeInode(val); ok {
			place = leasePlace(n)
		}
		if !yield(place) {
			return
		}
	}
}

// LeasePlaces returns the places of those inodes that exist.
func LeasePlaces(r Reader, inodes []cfs.Ino) (places []LeasePlace, _ error) {
	t := inspect(r)
	for _, i := range inodes {
		if n, ok := t.inode(i); ok {
			places = append(places, leasePlace(n))
		}
	}
	return places, t.Err()
}

// HoldersIn walks trees down, and returns the sessions that have an exclusive lease on a root or on
// an inode below one. They may be absent, or may have ended. complete is false if the trees have
// more than limit entries.
func HoldersIn(r Reader, roots []cfs.Ino, limit int) (holders []cfs.SessionID, complete bool, _ error) {
	t := inspect(r)
	found := map[cfs.SessionID]bool{}
	for queue := slices.Clone(roots); len(queue) > 0 && t.Err() == nil; queue = queue[1:] {
		n, ok := t.inode(queue[0])
		if !ok {
			continue
		}
		if n.Owner != 0 {
			found[n.Owner] = true
		}
		if !n.IsDir() {
			continue
		}
		prefix := schema.Key(schema.PrefixDirent, uint64(n.Ino))
		entries, next := t.entriesFrom(prefix, schema.After(prefix), limit)
		if next != nil {
			return nil, false, t.Err()
		}
		limit -= len(entries)
		for _, e := range entries {
			queue = append(queue, e.ino)
		}
	}
	return slices.Sorted(maps.Keys(found)), true, t.Err()
}

// Trees finds out whether inodes are in a set of trees, by walking up from them. It reads each
// directory once.
type Trees struct {
	vw     *view
	inside map[cfs.Ino]bool // by directory
}

// NewTrees returns the trees that have the given roots. The result is valid as long as r.
func NewTrees(r Reader, roots []cfs.Ino) *Trees {
	t := &Trees{vw: &inspect(r).view, inside: map[cfs.Ino]bool{cfs.RootIno: false}}
	for _, root := range roots {
		t.inside[root] = true
	}
	return t
}

// Contain reports whether an inode is a root, or has a name below one. It also returns true for a
// file with a name that an upgrade has not recorded yet.
func (t *Trees) Contain(i cfs.Ino) bool {
	if inside, known := t.inside[i]; known {
		return inside
	}
	n, ok := t.vw.inode(i)
	if !ok {
		return false
	}
	if n.IsDir() {
		t.inside[i] = t.containDir(n.Parent)
		return t.inside[i]
	}
	var links uint32
	for l := range t.vw.linksOf(n) {
		if t.containDir(l.Dir) {
			return true
		}
		links++
	}
	return links < n.Nlink
}

func (t *Trees) containDir(dir cfs.Ino) bool {
	var path []cfs.Ino
	inside, known := t.inside[dir]
	for !known {
		n, ok := t.vw.inode(dir)
		if !ok {
			break
		}
		t.inside[dir] = false // A cycle in a damaged state must end the walk.
		path, dir = append(path, dir), n.Parent
		inside, known = t.inside[dir]
	}
	for _, below := range path {
		t.inside[below] = inside
	}
	return inside
}

// Err returns the first error of a read. After one, the results of Contain are wrong.
func (t *Trees) Err() error { return t.vw.Err() }
